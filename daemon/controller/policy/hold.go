package policy

import (
	"context"
	"slices"

	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// A node enforces the labels of its own workloads, so an older one would leave them open. It does obey stored
// policies. Each upgraded node therefore stores one that closes those workloads, and leaves it out of its own view.

// Run keeps this node's policies for the labelled workloads of older nodes.
func (c *Policies) Run(ctx context.Context) error {
	return c.Keep(ctx, controller.Task{
		Name: "labels that older nodes would ignore", Do: c.hold,
		Only: func(r *state.Record) bool {
			switch r.ID.Kind {
			case state.KindNode, state.KindForgotten, state.KindEvicted:
				return true
			case state.KindEndpoint:
				return len(c.Store.Snapshot().Lacking(state.FeatureAllowFrom)) > 0
			}
			return false
		},
	})
}

func (c *Policies) hold(ctx context.Context) error {
	return c.Ensure(ctx, func(sn *state.Snapshot) []state.Op {
		return controller.LabelOps(sn, c.Self, state.KindPolicy, closedForms(sn), func(p *spec.Policy) string { return p.Source })
	})
}

// closedForms returns the policies to store, by key. They cover the labels on all nodes: once an older node has a
// policy, it closes the namespace's new containers until their labels arrive.
func closedForms(sn *state.Snapshot) map[string]spec.Policy {
	want := map[string]spec.Policy{}
	if len(sn.Lacking(state.FeatureAllowFrom)) == 0 {
		return want
	}
	for _, p := range sn.View().Policies {
		if p.Source == spec.FromLabel {
			closed := spec.Policy{Namespace: p.Namespace, Name: word.AsLabel(p.Name), Source: spec.FromLabel,
				Selector: p.Selector, DenyIngress: true}
			want[closed.Key()] = closed
		}
	}
	return want
}

// olderNodes returns the names of the nodes that run a workload of a label's policy, and would ignore the label.
func olderNodes(v *state.View, p *spec.Policy) (names []string) {
	for e := range v.Protected(p.Key()) {
		if n := v.NodeByID(e.Owner); !n.Self && !slices.Contains(n.Features, state.FeatureAllowFrom) {
			names = append(names, n.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
