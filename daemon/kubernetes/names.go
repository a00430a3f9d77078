package kubernetes

import (
	"slices"
	"sync"

	"nodenet/internal/state"
)

// ownNames are the names of the workloads that are no pods. The zero value is ready, and safe for concurrent use.
type ownNames struct {
	mu      sync.Mutex
	view    *state.View
	holders map[string][]*state.EndpointView // by NAMESPACE/NAME
}

// holder returns a workload that has a name, or nil. It skips the endpoint with the ID except.
func (n *ownNames) holder(v *state.View, namespace, name, except string) *state.EndpointView {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.view == nil || n.view.Rev < v.Rev {
		n.follow(v)
	}
	for _, e := range n.holders[namespace+"/"+name] {
		if e.ID != except {
			return e
		}
	}
	return nil
}

func (n *ownNames) follow(v *state.View) {
	changes := v.Since(n.view)
	n.view = nil // after a panic, the next call begins anew
	if changes.All {
		n.holders = map[string][]*state.EndpointView{}
		for e := range v.Endpoints() {
			n.replace(nil, e)
		}
	}
	for _, c := range changes.Endpoints {
		n.replace(c.Old, c.New)
	}
	n.view = v
}

func (n *ownNames) replace(old, now *state.EndpointView) {
	for _, key := range namesOf(old) {
		same := func(e *state.EndpointView) bool { return e.Owner == old.Owner && e.ID == old.ID }
		n.holders[key] = slices.DeleteFunc(n.holders[key], same)
		if len(n.holders[key]) == 0 {
			delete(n.holders, key)
		}
	}
	for _, key := range namesOf(now) {
		n.holders[key] = append(n.holders[key], now)
	}
}

func namesOf(e *state.EndpointView) (keys []string) {
	if e == nil || e.IsPod() {
		return nil
	}
	for host := range e.Hosts() {
		keys = append(keys, e.Namespace+"/"+host)
	}
	return keys
}
