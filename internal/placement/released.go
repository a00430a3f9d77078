package placement

import (
	"cmp"

	"nodenet/internal/state"
	"nodenet/spec"
)

// Until all members have state.FeaturePlacement, elections count backends as release 0.2.0 does, so that old and new
// nodes agree on an owner.

// releasedCensus is the count for an address with one owner. It ignores IP versions, explicit backends, the routes of
// the ingress, and backends that drain for another reason than their node.
func releasedCensus(role state.Role, services []*state.ServiceView) census {
	count := map[state.NodeID]int{}
	c := census{ready: count, usable: count, onlyLocal: role == state.RoleService && len(services) > 0}
	if role != state.RoleService {
		return c
	}
	for _, s := range services {
		if s.Outside != spec.PolicyLocal {
			c.onlyLocal = false
			continue
		}
		nodes := map[state.NodeID]bool{}
		for i := range s.Backends {
			if b := &s.Backends[i]; (b.Ready || b.Draining && b.OnDrained != "") && b.Node != "" {
				nodes[b.Node] = true
			}
		}
		for id := range nodes {
			count[id]++
		}
	}
	return c
}

// releasedHopCensus is the count for BGP. It ignores backends on a node's host, and the routes of the ingress.
func releasedHopCensus(v *state.View, x *ExternalAddr) census {
	if x.Role != state.RoleService {
		return census{}
	}
	var services []*state.ServiceView
	for _, s := range x.Services {
		released := &state.ServiceView{Service: s.Service}
		for _, b := range s.Backends {
			b.Host = ""
			if b.Node == "" {
				b.Host = cmp.Or(v.WorkloadAt(b.Addr), &state.EndpointView{}).Owner
			}
			released.Backends = append(released.Backends, b)
		}
		services = append(services, released)
	}
	return takeCensus(v, x.Addr, x.Role, services)
}
