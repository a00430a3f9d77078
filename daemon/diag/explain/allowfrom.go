package explain

import (
	"cmp"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

// allowFrom returns the steps for a workload's label nodenet.io/allow-from. The workload may be nil.
func allowFrom(v *state.View, e *state.EndpointView) []api.Check {
	if e == nil || e.Mode == spec.ModeHost {
		return nil
	}
	is := v.IsolationOf(e.Endpoint, spec.Ingress)
	if is.Unknown {
		return []api.Check{warn("policy", "if this lasts, see `nodectl status` on "+v.NodeName(e.Owner),
			"it admits nobody until its labels arrive")}
	}
	if is.Label == nil {
		return nil
	}
	steps := labelSteps(v, is.Label)
	for _, p := range is.Stored {
		steps = append(steps, ok("policy", "policy %s limits these clients further", p.FullName()))
	}
	return steps
}

// labelSteps name the label behind a policy, and the workloads that each of its entries admits.
func labelSteps(v *state.View, p *spec.Policy) []api.Check {
	label := state.LabelOf(p)
	clients, err := label.Clients()
	if err != nil {
		return []api.Check{fail("policy", "correct the label, and create the workload again", "%s admits nobody: %v",
			label.Title(), err)}
	}
	steps := []api.Check{ok("policy", "only what its %s lists is admitted (policy %s)", label.Title(), p.FullName())}
	for i, c := range clients {
		var ports []string
		for _, port := range c.Ports {
			ports = append(ports, port.String())
		}
		who := "the nodes"
		if !c.IsIngress() {
			who = cmp.Or(some(admitted(v, p.Namespace, &p.Ingress[i])), "no workload now")
		}
		steps = append(steps, ok("admits", "%s on %s: %s", c, cmp.Or(strings.Join(ports, ", "), "all ports"), who))
	}
	return steps
}

// admitted returns the names of the workloads that a rule matches.
func admitted(v *state.View, namespace string, r *spec.PolicyRule) (names []string) {
	for e := range v.Endpoints() {
		matches := func(p spec.PolicyPeer) bool { return p.Is(namespace, e.Namespace, e.Labels) }
		if e.Mode != spec.ModeHost && slices.ContainsFunc(r.Peers, matches) {
			names = append(names, e.Title())
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// labelFix returns the advice for a connection that a workload's label denies; empty: the label does not.
func labelFix(e *state.EndpointView, denied api.PolicySide) string {
	if e == nil {
		return ""
	}
	if label, found := state.AllowFromIn(e.Labels); !found || !slices.Contains(denied.Isolated, label.Title()) {
		return ""
	}
	return "add the client's service to the label " + state.LabelAllowFrom + " of " + e.Title() + ", and create it again"
}
