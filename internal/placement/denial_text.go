package placement

import (
	"slices"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// mostNamed bounds the policies and the nodes in a text.
const mostNamed = 5

// Text names the policies, the nodes and the effect. It is for operators, never for clients.
func (d *Denial) Text() string { return d.TextWith(state.NetworkPolicyKey) }

// TextWith is Text for a caller that knows the exact names of NetworkPolicies.
func (d *Denial) TextWith(networkPolicy func(*spec.Policy) string) string {
	if len(d.Nodes) == 0 {
		return "a policy keeps this node's ingress from the backends"
	}
	var names []string
	for _, p := range d.Policies {
		switch {
		case isMirrored(p):
			names = append(names, "NetworkPolicy "+networkPolicy(p))
		case isLabel(p):
			names = append(names, state.LabelOf(p).Title())
		default:
			names = append(names, "policy "+p.FullName())
		}
	}
	text := word.List(names, mostNamed) + " keeps the ingress"
	if len(names) > 1 {
		text = word.List(names, mostNamed) + " keep the ingress"
	}
	switch {
	case d.Closed:
		return text + " from " + d.route.To() + ", so all nodes respond with 503"
	case len(d.Unserved) > 0:
		return text + " on " + nodeNames(d.Unserved) + " from " + d.route.To() + ", so requests there fail"
	}
	return text + " on " + nodeNames(d.Nodes) + " from some backends of " + d.route.To() + ", so the others get all requests"
}

// Fix says how to admit the ingress.
func (d *Denial) Fix() string {
	if slices.ContainsFunc(d.Policies, isLabel) {
		return "add `ingress` to the label " + state.LabelAllowFrom + ", and create the workload again"
	}
	if !slices.ContainsFunc(d.Policies, isMirrored) {
		return "add an ingress rule with `from node` to the policy"
	}
	return "the ingress connects from the nodes, not from a pod: add an ipBlock for each address that " +
		"`nodectl ingress proxies " + d.route.Service + "` prints, or a policy with `from node` beside the NetworkPolicy"
}

func isMirrored(p *spec.Policy) bool { return p.Source == spec.FromKubernetes }

func isLabel(p *spec.Policy) bool { return p.Source == spec.FromLabel }

func nodeNames(nodes []*state.NodeView) string {
	var names []string
	for _, n := range nodes {
		names = append(names, n.Name)
	}
	return word.List(names, mostNamed)
}
