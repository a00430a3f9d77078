package explain

import (
	"slices"

	"nodenet/api"
	"nodenet/internal/health"
)

// Parts of the daemon whose problems have a node, a route or a host name as their subject.
const partPaths, partIngress, partCertificates = "paths", "ingress", "certificates"

// partBalancer has problems whose subject is a service.
const partBalancer = "lb"

// problems are those that `nodectl status` shows. Steps take their verdict on an object from here.
type problems []api.Problem

func (x *Explainer) problems() problems {
	_, all := x.Health(x.Store.Snapshot())
	return all
}

// about returns a step for each problem that some parts report of a subject, the worst first.
func (all problems) about(step, subject string, parts ...string) (steps []api.Check) {
	for _, p := range all {
		if p.Subject == subject && slices.Contains(parts, p.Part) {
			steps = append(steps, health.Check(step, p))
		}
	}
	return steps
}

// or returns the problems of a subject in the place of a step, or that step if there are none.
func (all problems) or(step api.Check, subject string, parts ...string) []api.Check {
	if steps := all.about(step.Name, subject, parts...); len(steps) > 0 {
		return steps
	}
	return []api.Check{step}
}
