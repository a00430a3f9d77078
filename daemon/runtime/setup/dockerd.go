package setup

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
)

// Dockerd is a running Docker daemon. The zero value has Docker's built-in defaults.
type Dockerd struct {
	PID      int
	Program  string
	Args     []string
	Rootless bool
}

// Option returns the first value of an option; empty: it has none.
func (d Dockerd) Option(name string) string {
	for i, arg := range d.Args {
		if value, ok := strings.CutPrefix(arg, name+"="); ok {
			return value
		}
		if arg == name && i+1 < len(d.Args) {
			return d.Args[i+1]
		}
	}
	return ""
}

// ConfigFile returns the path of its daemon.json.
func (d Dockerd) ConfigFile() string { return cmp.Or(d.Option("--config-file"), daemonJSON) }

// IsSnap reports whether it is that of the snap package.
func (d Dockerd) IsSnap() bool {
	return strings.Contains(d.Program, "/snap/") || strings.HasPrefix(d.ConfigFile(), "/var/snap/")
}

// SystemDockerd returns the one that runs as root; nil: none does.
func SystemDockerd(all []Dockerd) *Dockerd {
	if i := slices.IndexFunc(all, func(d Dockerd) bool { return !d.Rootless }); i >= 0 {
		return &all[i]
	}
	return nil
}

// hasSnapDocker reports whether the snap is installed. Fedora mounts snaps elsewhere, but keeps their data here too.
func (s *setup) hasSnapDocker() bool {
	return slices.ContainsFunc([]string{"/snap/bin/docker", "/var/snap/docker/current"}, func(path string) bool {
		_, err := os.Lstat(s.at(path))
		return err == nil
	})
}

// onlyRootless reports whether users run Docker, and root does not. A restart would then start a Docker that nobody wants.
func (s *setup) onlyRootless() bool { return len(s.running) > 0 && SystemDockerd(s.running) == nil }

var errSnap = errors.New("this Docker is a snap, whose confinement hides nodenet's network driver from it: replace it " +
	"with docker.io or docker-ce. Back up its volumes first, because `snap remove` deletes them")

// inspectDocker refuses a Docker that cannot be set up, and has notes on those that it leaves alone.
func (s *setup) inspectDocker() (notes []string, _ error) {
	for _, d := range s.running {
		if d.Rootless {
			notes = append(notes, fmt.Sprintf("rootless Docker (pid %d) is left as it is: its containers cannot use "+
				"nodenet's networks", d.PID))
		}
	}
	d := SystemDockerd(s.running)
	if d != nil && d.IsSnap() || d == nil && s.program("dockerd") == "" && s.hasSnapDocker() {
		return notes, errSnap
	}
	return notes, nil
}

// runningOptions is dockerOptions for the command line of the process, which may come from any file.
func (s *setup) runningOptions() (out []option) {
	d := SystemDockerd(s.running)
	if d == nil {
		return nil
	}
	for _, name := range []string{"--dns", "--config-file"} {
		if value := d.Option(name); value != "" {
			return []option{{fmt.Sprintf("the command line of pid %d", d.PID), name, value}}
		}
	}
	return nil
}
