package space

import (
	"fmt"
	"net/netip"

	"nodenet/internal/state"
)

// serviceConflicts returns what commands refuse, but two nodes without contact can write: a health port or a port of
// an external address in two services, and a backend of a removed service. The view resolves VIPs and node ports.
func serviceConflicts(sn *state.Snapshot, v *state.View) (out []state.Conflict) {
	claimed := func(what string, first, second *state.ServiceView) {
		out = append(out, state.Conflict{What: what, Winner: first.FullName(), Loser: second.FullName(),
			Detail: "two services claim the port: give one of them another"})
	}
	health, external := map[uint16]*state.ServiceView{}, map[netip.Addr][]*state.ServiceView{}
	for s := range v.Services() {
		if first := health[s.HealthPort]; first != nil {
			claimed(fmt.Sprintf("health port %d", s.HealthPort), first, s)
		} else if s.HealthPort != 0 {
			health[s.HealthPort] = s
		}
		out = append(out, repeatedNodePorts(s)...)
		for _, a := range s.Addresses {
			for _, first := range external[a] {
				if port := sharedPort(first, s); port != "" && first != s {
					claimed(fmt.Sprintf("port %s of address %s", port, a), first, s)
					break
				}
			}
			external[a] = append(external[a], s)
		}
	}
	for rec, b := range sn.StrayBackends() {
		out = append(out, state.Conflict{What: rec.ID.String(), Winner: "the removal of " + string(rec.ID.Object()),
			Loser: written(v, &rec), Detail: "its service was removed: to use it, add the service again with backend " +
				b.String()})
	}
	return out
}

// repeatedNodePorts returns the node ports that a service names for two of its own ports.
func repeatedNodePorts(s *state.ServiceView) (out []state.Conflict) {
	for i, p := range s.Ports {
		for _, first := range s.Ports[:i] {
			if p.NodePort != 0 && p.NodePort == first.NodePort && p.Protocol == first.Protocol {
				out = append(out, state.Conflict{What: fmt.Sprintf("node port %d/%s", p.NodePort, p.Protocol),
					Winner: fmt.Sprint(s.FullName(), ":", first.Port), Loser: fmt.Sprint(s.FullName(), ":", p.Port),
					Detail: "two ports of one service claim it: give one of them another"})
				break
			}
		}
	}
	return out
}

// sharedPort returns a port that two services have, or "".
func sharedPort(a, b *state.ServiceView) string {
	for _, p := range a.Ports {
		for _, q := range b.Ports {
			if p.Protocol == q.Protocol && p.Port <= max(q.Port, q.Last) && q.Port <= max(p.Port, p.Last) {
				return fmt.Sprintf("%d/%s", max(p.Port, q.Port), p.Protocol)
			}
		}
	}
	return ""
}
