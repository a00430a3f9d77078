package nodeadd

import (
	"errors"
	"fmt"
	"slices"

	"nodenet/api"
)

// runtime is an element of the output of `nodectl runtime setup`, whose package builds only for Linux.
type runtime struct {
	Name, Then, Error string
	Changes, Notes    []string
}

func (h *host) reportRuntime(rt runtime) {
	for _, line := range slices.Concat(rt.Changes, rt.Notes) {
		h.report(rt.Name + ": " + line)
	}
}

// dockerFlag returns the flag of `runtime setup` that leaves Docker alone, or else restarts it. A host whose Docker can
// do without the setup follows a member that does.
func (r *run) dockerFlag(h *host) string {
	if !r.SetUpDocker ||
		r.dockerDNS == api.DockerDNSJoined && h.succeeds("nodectl", "host-check", "--docker-only", "--socket", h.socket()) {
		return "--skip-docker"
	}
	return "--restart"
}

const noRuntime = "found no container runtime: if you install one, see `nodectl runtime setup --help`"

// setUpRuntimes changes the files of the host's runtimes.
func (r *run) setUpRuntimes(h *host) error {
	done, err := nodectl[[]runtime](h, "runtime", "setup", r.dockerFlag(h))
	if len(done) == 0 && err == nil {
		h.report(noRuntime)
	}
	var failures []error
	for _, rt := range done {
		h.reportRuntime(rt)
		if rt.Error != "" {
			failures = append(failures, fmt.Errorf("%s: %s", rt.Name, rt.Error))
			continue
		}
		h.result.Runtimes = append(h.result.Runtimes, rt.Name)
		if rt.Then != "" && !slices.Contains(h.result.Then, rt.Then) {
			h.result.Then = append(h.result.Then, rt.Then)
		}
	}
	if len(failures) > 0 {
		return errors.Join(failures...)
	}
	return err
}
