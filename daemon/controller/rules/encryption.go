package rules

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/lb"
)

// encryption describes this host to the balancer's gate.
func (r *Rules) encryption(v *state.View, h *Host) (e lb.Encryption) {
	if v.Encryption.Phase == state.PhaseOff {
		return e
	}
	e = lb.Encryption{Underlay: h.Local.UnderlayDev, Remote: r.sites.update(v, h.Way), Tunnels: map[string]string{}}
	if self := v.NodeByID(v.Self); self != nil && self.WireGuard != nil {
		e.NAT = self.WireGuard.NAT || len(self.Translated()) > 0
	}
	for i := range v.Networks {
		e.Tunnels[v.Networks[i].Name] = h.Plan.Tunnel(v.Networks[i].Name)
	}
	e.Shared = sharedWithNetworks(v, h)
	return e
}

// sites remembers which nodes are elsewhere. Each change makes the balancer compare all its rules, and ways are found
// one by one, so changes are taken together.
type sites struct {
	remote  map[state.NodeID]bool
	changed time.Time
}

func (s *sites) update(v *state.View, wayTo func(state.NodeID) *api.EncryptedWay) map[state.NodeID]bool {
	const pause = 8 * time.Second // less than the daemon's between two looks at the host
	if time.Since(s.changed) >= pause {
		if now := remoteNodes(v, wayTo); !maps.Equal(now, s.remote) {
			s.remote, s.changed = now, time.Now()
		}
	}
	return s.remote
}

// remoteNodes returns the nodes that are known to be at another site: a router translates addresses between here and
// there, and the way to them is not by an address of their own. A node without a way counts as near, so a restart of
// the daemon changes no rule for the neighbours.
func remoteNodes(v *state.View, wayTo func(state.NodeID) *api.EncryptedWay) (remote map[state.NodeID]bool) {
	self := v.NodeByID(v.Self)
	if self == nil || self.WireGuard == nil {
		return nil
	}
	for i := range v.Nodes {
		n := &v.Nodes[i]
		if n.WireGuard == nil || !n.WireGuard.NAT && !self.WireGuard.NAT || !slices.ContainsFunc(n.HostAddrs(), netip.Addr.IsPrivate) {
			continue
		}
		way := wayTo(n.ID)
		if way == nil || way.Kind != api.WayRelayed &&
			(!way.Endpoint.IsValid() || slices.Contains(n.WireGuard.Local, way.Endpoint.Addr())) {
			continue
		}
		if remote == nil {
			remote = map[state.NodeID]bool{}
		}
		remote[n.ID] = true
	}
	return remote
}
