package state

import (
	"slices"
	"sync"

	"nodenet/spec"
)

// policyIndex finds the policies that may select a workload. Views with the same policies share it, and the first
// reader fills it. It is safe for concurrent use.
type policyIndex struct {
	once sync.Once
	by   map[policyLabel][]int // indexes in View.Policies; each policy is in one list
}

// policyLabel is a label in a namespace. One without a key stands for all workloads there.
type policyLabel struct{ namespace, key, value string }

// fill files each policy under the label of its selector that the fewest policies have.
func (x *policyIndex) fill(policies []*spec.Policy) {
	uses := map[policyLabel]int{}
	for _, p := range policies {
		for key, value := range p.Selector {
			uses[policyLabel{p.Namespace, key, value}]++
		}
	}
	x.by = map[policyLabel][]int{}
	for i, p := range policies {
		rarest := policyLabel{namespace: p.Namespace}
		for key, value := range p.Selector {
			if l := (policyLabel{p.Namespace, key, value}); rarest.key == "" || uses[l] < uses[rarest] {
				rarest = l
			}
		}
		x.by[rarest] = append(x.by[rarest], i)
	}
}

// IsolationOf returns an endpoint's isolation by the view's policies. Its cost does not grow with the policies that
// select other labels.
func (v *View) IsolationOf(e *Endpoint, d spec.Direction) Isolation {
	x := v.bySelector
	if x == nil || e.Pending() { // the labels to come may be any
		return e.IsolationBy(v.Policies, d)
	}
	x.once.Do(func() { x.fill(v.Policies) })
	found := slices.Clone(x.by[policyLabel{namespace: e.Namespace}])
	for key, value := range e.Labels {
		found = append(found, x.by[policyLabel{e.Namespace, key, value}]...)
	}
	slices.Sort(found)
	found = slices.Compact(found)
	candidates := make([]*spec.Policy, len(found))
	for i, at := range found {
		candidates[i] = v.Policies[at]
	}
	return e.IsolationBy(candidates, d)
}
