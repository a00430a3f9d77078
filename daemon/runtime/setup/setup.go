// Package setup sets up the container runtimes of a machine to use nodenet.
//
//	programs on the machine ──► files that each needs ──► record ──► files
//	                                      undo ◄────────────┘
//
// Docker also gets firewall rules, and a restart on request, both under the checks of Host. The operator restarts the others.
package setup

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"nodenet/daemon/runtime/cni"
)

// Options of Setup and Undo.
type Options struct {
	Root   string     // directory in the place of /; empty: /
	DNS    netip.Addr // nodenet's DNS server; not used by Undo
	Binary string     // the plugin; default: that of the running program
	DryRun bool       // change nothing

	// Kubelet is set if one runs, and Clashes are then the settings by which nodenet would break Kubernetes.
	Kubelet bool
	Clashes []string
	// OnlyKubernetes installs the CNI plugin for pods, and leaves the settings of other runtimes alone.
	OnlyKubernetes bool

	// SkipDocker leaves Docker's settings alone. Only its firewall is integrated, unless that would bypass
	// the operator's rules.
	SkipDocker bool

	// Restart restarts Docker, unless it has read its settings already.
	Restart bool
	// Host is the running system; nil: only files change, as for a disk image.
	Host Host
}

// Runtime is what was done for one or more runtimes, or in a dry run would be done.
type Runtime struct {
	Name    string   `json:"name"`
	Changes []string `json:"changes"`        // such as "created PATH"
	Then    string   `json:"then,omitempty"` // a command that the operator has to run
	Notes   []string `json:"notes,omitempty"`
	Error   string   `json:"error,omitempty"` // nothing was changed, or not everything
}

// setup is one call of Setup or Undo.
type setup struct {
	Options
	changes []change        // of this call and of earlier ones
	planned map[string]bool // paths, in a dry run
	running []Dockerd
}

// did says what happened to a path, by a verb that ends with e.
func (s *setup) did(verb, path string) string {
	if s.DryRun {
		return "would " + verb + " " + path
	}
	return verb + "d " + path
}

func (s *setup) at(path string) string { return filepath.Join("/", s.Root, path) }

// Setup finds the runtimes of the machine and makes the files that each one needs to use
// nodenet. A runtime that cannot be set up does not stop the others.
func Setup(o Options) ([]Runtime, error) {
	s := &setup{Options: o, planned: map[string]bool{}}
	if s.Binary == "" {
		var err error
		if s.Binary, err = cni.Program(); err != nil {
			return nil, err
		}
	}
	if err := s.load(); err != nil {
		return nil, err
	}
	if s.Host != nil {
		s.running = s.Host.Dockerds()
	}
	out := []Runtime{}
	for _, p := range s.plans() {
		r := Runtime{Name: p.name, Changes: []string{}, Notes: p.notes}
		err := p.err
		switch {
		case err != nil:
		case p.name == nameDocker && s.SkipDocker:
			s.skipDocker(&r)
		case p.name == nameDocker && s.Host != nil && !s.onlyRootless():
			err = s.setUpDocker(p, &r)
		default:
			err = s.makeAll(p, &r)
		}
		if err == nil && s.OnlyKubernetes && SystemDockerd(s.running) != nil {
			s.integrateDocker(&r) // Docker drops all forwarded packets
		}
		if err != nil {
			r.Error = err.Error()
		}
		out = append(out, r)
	}
	return out, nil
}

func (s *setup) makeAll(p plan, r *Runtime) error {
	for _, f := range p.files {
		did, err := s.make(p, f)
		if err != nil {
			return err
		}
		if did != "" {
			r.Changes, r.Then = append(r.Changes, did), p.then
		}
	}
	return nil
}

// file is what a path shall hold.
type file struct {
	path string
	want content
}

// make changes a file unless it is as it should be, and says what it did. The record is on
// disk first.
func (s *setup) make(p plan, f file) (string, error) {
	now, err := look(s.at(f.path))
	if now != nil && now.Link == "" && f.want.Link == "" {
		f.want.Mode = now.Mode
	}
	if err != nil || same(now, &f.want) || s.planned[f.path] {
		return "", err
	}
	did := s.did("create", f.path)
	if now != nil {
		did = s.did("change", f.path)
	}
	if s.DryRun {
		s.planned[f.path] = true
		return did, nil
	}
	c := change{Runtime: p.name, Then: p.then, Path: f.path, Before: now, After: &f.want, Made: s.missingDirs(f.path)}
	if old := s.earlier(f.path); old == nil {
		s.changes = append(s.changes, c)
	} else {
		if same(now, old.After) { // ours, of another version or with another address
			c.Before = old.Before
		}
		c.Made = append(c.Made, old.Made...)
		*old = c
	}
	if err := s.save(); err != nil {
		return "", err
	}
	if err := os.MkdirAll(filepath.Dir(s.at(f.path)), 0o755); err != nil {
		return "", err
	}
	return did, f.want.write(s.at(f.path))
}

// Undo takes back what Setup did. Files that were edited since keep the rest of their
// text.
func Undo(o Options) ([]Runtime, error) {
	s := &setup{Options: o}
	if err := s.load(); err != nil {
		return nil, err
	}
	out, failed := []Runtime{}, false
	for _, c := range slices.Backward(slices.Clone(s.changes)) {
		if failed && (c.After.Link != "" || filepath.Base(c.Path) == cni.Loopback) {
			continue // a configuration that stays needs its plugin
		}
		i := slices.IndexFunc(out, func(r Runtime) bool { return r.Name == c.Runtime })
		if i < 0 {
			i = len(out)
			out = append(out, Runtime{Name: c.Runtime, Changes: []string{}})
		}
		r := &out[i]
		undo := s.undoFile
		switch {
		case c.UFW != "" && s.needsDNSRule(c.UFW, r):
			continue
		case c.UFW != "":
			undo = func(c change, r *Runtime) error { return s.removeDNSRule(c.UFW, r) }
		case c.Runtime == nameDocker && s.Host != nil:
			undo = s.undoDockerSetup
		}
		if err := undo(c, r); err != nil {
			r.Error, failed = err.Error(), true
			continue
		}
		if !s.DryRun {
			s.changes = slices.DeleteFunc(s.changes, func(x change) bool { return x.Path == c.Path })
			if err := s.save(); err != nil {
				return out, fmt.Errorf("note what was undone: %w", err)
			}
		}
	}
	return out, nil
}

func (s *setup) undoFile(c change, r *Runtime) error {
	did, err := s.undo(c)
	if err == nil && did != "" {
		r.Changes, r.Then = append(r.Changes, did), c.Then
	}
	return err
}

func (s *setup) undo(c change) (string, error) {
	now, err := look(s.at(c.Path))
	if err != nil {
		return "", err
	}
	want := c.Before
	switch {
	case now == nil, same(now, c.Before), same(c.Before, c.After):
		want = now // somebody has undone it, or Setup found it right
	case same(now, c.After):
	case filepath.Base(c.Path) == cni.Loopback:
		want = now // another network has installed its own
	case c.Path == daemonJSON && now.Link == "":
		edited := *now
		if edited.Text, err = undoDocker(now.Text, c.After.Text); err != nil {
			return "", err
		}
		want = &edited
	default:
		return "", fmt.Errorf("%s was edited since: remove it yourself, then run this again", c.Path)
	}
	did := ""
	if !same(now, want) {
		if did = s.did("restore", c.Path); want == nil {
			did = s.did("remove", c.Path)
		}
	}
	if s.DryRun {
		return did, nil
	}
	if did != "" {
		if err := want.write(s.at(c.Path)); err != nil {
			return "", err
		}
	}
	for _, dir := range c.Made {
		os.Remove(s.at(dir)) // fails while other files are in it
	}
	return did, nil
}
