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

func (rt runtime) needsRestart() bool { return slices.Contains(rt.Changes, "would restart Docker") }

func (h *host) reportRuntime(rt runtime) {
	for _, line := range slices.Concat(rt.Changes, rt.Notes) {
		h.report(rt.Name + ": " + line)
	}
}

const skipDocker = "--skip-docker"

// skipsDocker reports whether the settings of a host's Docker stay as they are. If only the member suggests that, a host
// still gets them if its nodenet needs them, or its Docker does and may be restarted.
func (r *run) skipsDocker(h *host) bool {
	if r.SkipDocker || r.dockerDNS != api.DockerDNSJoined {
		return r.SkipDocker
	}
	if !h.succeeds("nodectl", "runtime", "setup", skipDocker, "--help") {
		return false
	}
	return !r.MustRestart || h.succeeds("nodectl", "host-check", "--docker-only", "--socket", h.socket())
}

const noRuntime = "found no container runtime: if you install one, see `nodectl runtime setup --help`"

// setUpRuntimes changes the files of the host's runtimes, and restarts Docker with consent.
func (r *run) setUpRuntimes(h *host) error {
	if r.skipsDocker(h) {
		return h.runSetup("runtime", "setup", skipDocker)
	}
	plan, err := nodectl[[]runtime](h, "runtime", "setup", "--restart", "--dry-run")
	if len(plan) == 0 {
		if err == nil {
			h.report(noRuntime)
		}
		return err
	}
	args := []string{"runtime", "setup"}
	refusal := hostPlan{Runtimes: plan}.refusal()
	docker := slices.IndexFunc(plan, runtime.needsRestart)
	refused := slices.ContainsFunc(plan, func(rt runtime) bool { return rt.Name == "Docker" && rt.Error != "" })
	if docker >= 0 && !r.MustRestart {
		h.reportRuntime(plan[docker]) // before the question
	}
	switch {
	case refused && r.MustRestart:
		return refusal
	case refused: // perhaps only the restart
		h.report(refusal.Error())
	case docker < 0:
	case r.RestartDocker(h.name):
		h.report("restarting Docker")
		args = append(args, "--restart")
	default:
		h.report("Docker was not restarted, so its containers cannot resolve the cluster's names yet")
		h.result.Then = []string{"systemctl restart docker"}
	}
	return h.runSetup(args...)
}

func (h *host) runSetup(args ...string) error {
	done, err := nodectl[[]runtime](h, args...)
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
