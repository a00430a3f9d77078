package nodeadd

import (
	"errors"
	"fmt"
	"slices"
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

// setUpRuntimes changes the files of the host's runtimes in any case, and restarts Docker with consent.
func (r *run) setUpRuntimes(h *host) error {
	plan, err := nodectl[[]runtime](h, "runtime", "setup", "--restart", "--dry-run")
	if len(plan) == 0 {
		if err == nil {
			h.report("found no container runtime: if you install one, run `nodectl runtime setup` there")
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
	done, err := nodectl[[]runtime](h, args...)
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
