package setup

import (
	"cmp"
	"errors"
	"net/netip"
	"os"
	"slices"
	"strings"
)

const (
	nameDocker    = "Docker"
	dockerPIDFile = "/run/docker.pid"
)

// setUpDocker hands the changes for Docker to the Host, which checks and verifies them.
func (s *setup) setUpDocker(p plan, r *Runtime) error {
	before, err := look(s.at(daemonJSON))
	if err != nil {
		return err
	}
	changesFile := len(p.files) > 0 && (before == nil || before.Text != p.files[0].want.Text)
	c := DockerChange{Running: SystemDockerd(s.running), DryRun: s.DryRun, OpensFirewall: s.lacksDNSRule()}
	c.Restart = s.Restart && (changesFile || !s.dockerIsCurrent())
	c.Write = func() error {
		err := s.makeAll(p, r)
		if err == nil && c.OpensFirewall {
			err = s.addDNSRule(r)
		}
		return err
	}
	record := slices.Clone(s.changes)
	c.Revert = func() error {
		var err error
		if c.OpensFirewall {
			err = s.removeDNSRule(s.DNS.String(), r)
		}
		written := s.earlier(daemonJSON)
		switch {
		case written == nil:
		case changesFile:
			err = errors.Join(err, s.undoFile(change{Path: daemonJSON, Before: before, After: written.After, Made: written.Made}, r))
		case c.Restart: // an earlier call wrote the file, which Docker had not read
			err = errors.Join(err, s.undoFile(*written, r))
		}
		r.Then = ""
		s.changes = record
		return errors.Join(err, s.save())
	}
	if changesFile || c.OpensFirewall || c.Restart {
		if err := s.Host.ChangeDocker(c, r); err != nil {
			return err
		}
	}
	if c.Restart {
		r.Then = ""
	}
	s.integrateDocker(r)
	return nil
}

// Command makes nodenet the DNS server of all of Docker's containers.
const Command = "nodectl runtime setup --restart"

// skipDocker does what containers need that join a network.
func (s *setup) skipDocker(r *Runtime) {
	if s.Host == nil || SystemDockerd(s.running) == nil {
		return
	}
	s.integrateDocker(r)
	if reason := s.Host.SetupReason(); reason != "" && !DockerUses(s.Root, s.DNS) {
		r.Notes = append(r.Notes, reason)
		r.Then = cmp.Or(r.Then, Command)
	}
}

// DockerUses reports whether Docker gives a resolver to all containers. It does not between Setup and its restart.
func DockerUses(root string, resolver netip.Addr) bool {
	if !slices.Contains(DockerDNS(root), resolver) {
		return false
	}
	s := &setup{Options: Options{Root: root}}
	started, err := os.Stat(s.at(dockerPIDFile))
	if err != nil || s.dockerIsCurrent() {
		return true
	}
	recorded, err := os.Stat(s.at(recordFile)) // if that is older, somebody else has edited daemon.json
	return err != nil || recorded.ModTime().Before(started.ModTime())
}

// undoDockerSetup takes setUpDocker back, but for the firewall, which containers that join still need.
// Without a restart it needs no checks, and so works while the package is removed.
func (s *setup) undoDockerSetup(done change, r *Runtime) error {
	var err error
	if s.Restart && (!same(done.Before, done.After) || !s.dockerIsCurrent()) {
		err = s.undoAndRestart(done, r)
	} else {
		err = s.undoFile(done, r)
	}
	if err != nil {
		return err
	}
	written, _ := findDNS(done.After.Text) // it has no servers if dockerd has the option
	if len(written.servers) == 0 || s.DryRun {
		return nil
	}
	switch users, err := s.Host.ResolverUsers(written.servers[0]); {
	case err != nil:
		r.Notes = append(r.Notes, "containers may use nodenet's DNS until they are restarted: "+err.Error())
	case len(users) > 0:
		r.Notes = append(r.Notes, "these containers use nodenet's DNS until they are restarted: "+strings.Join(users, ", "))
	}
	return nil
}

func (s *setup) undoAndRestart(done change, r *Runtime) error {
	before, err := look(s.at(daemonJSON))
	if err != nil {
		return err
	}
	err = s.Host.ChangeDocker(DockerChange{
		Running: SystemDockerd(s.Host.Dockerds()), DryRun: s.DryRun, Restart: true,
		Write: func() error { return s.undoFile(done, r) },
		Revert: func() error {
			if before == nil {
				return nil
			}
			return errors.Join(os.MkdirAll(s.at("/etc/docker"), 0o755), before.write(s.at(daemonJSON)))
		},
	}, r)
	r.Then = ""
	return err
}

// dockerIsCurrent reports whether Docker has started after the last change of daemon.json.
func (s *setup) dockerIsCurrent() bool {
	file := dockerPIDFile
	if d := SystemDockerd(s.running); d != nil && d.Option("--pidfile") != "" {
		file = d.Option("--pidfile")
	}
	started, err := os.Stat(s.at(file))
	if err != nil {
		return false
	}
	changed, err := os.Stat(s.at(daemonJSON))
	return err != nil || started.ModTime().After(changed.ModTime())
}
