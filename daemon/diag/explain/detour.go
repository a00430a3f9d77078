package explain

import (
	"net"
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/overlay"
)

// detour returns a failed step if a workload's own routes or neighbour entries keep its packets from an address of
// the cluster, as those of a VPN do. e may be nil.
func detour(v *state.View, e *state.EndpointView, to netip.Addr) []api.Check {
	var h overlay.Hop
	var err error
	if e == nil || placeOf(e).do(func() error { h, err = overlay.HopTo(to); return nil }) != nil {
		return nil
	}
	if h.Src == to {
		return checkLocal(v, e, to)
	}
	name, own, peer := nameOf(e), v.WorkloadAt(h.Src), v.WorkloadAt(h.Addr)
	fix := "see `ip route get " + to.String() + "` and `ip rule` inside " + name
	switch {
	case err != nil:
		return []api.Check{fail("route", fix, "%s has no usable route to %s: %v", name, to, err)}
	case own == nil || own.MAC != "" && own.MAC != h.DevMAC:
		return []api.Check{fail("route", fix+"; exempt the cluster's ranges from that route",
			"%s routes %s to %s, which is not its interface in the cluster", name, to, h.Dev)}
	case h.Silent && h.Addr != to && nodeAt(v, h.Addr) == nil:
		return []api.Check{fail("route", fix, "%s routes %s via %s, which does not answer", name, to, h.Addr)}
	case peer != nil && peer.Owner == e.Owner && peer.MAC != "" && h.MAC != "" && peer.MAC != h.MAC:
		return []api.Check{fail("neighbour", "inside "+name+": ip neigh del "+h.Addr.String()+" dev "+h.Dev,
			"%s has the MAC %s for %s, not %s", name, h.MAC, h.Addr, peer.MAC)}
	case h.MAC != "" && isForeignMAC(v, h):
		return []api.Check{fail("neighbour", "inside "+name+": ip neigh del "+h.Addr.String()+" dev "+h.Dev,
			"%s has the MAC %s for %s, which no interface of its node has", name, h.MAC, h.Addr)}
	}
	return nil
}

// checkLocal returns a step if an address is a local one of a workload, although the cluster did not assign it there.
// e may be nil.
func checkLocal(v *state.View, e *state.EndpointView, to netip.Addr) []api.Check {
	if e == nil || slices.Contains(e.Addrs, to) {
		return nil
	}
	at := placeOf(e)
	if from, err := at.source(to); err != nil || from != to {
		return nil
	}
	service, _, _ := find(v, to.String()) // an address is always found
	owner := v.WorkloadAt(to)
	if owner != nil && owner.Owner == e.Owner && api.NetnsID(placeOf(owner).netns) == api.NetnsID(at.netns) {
		return nil // another interface of the same workload
	}
	step := fail("route", "remove it: `ip route show table local match "+to.String()+"` inside "+nameOf(e)+
		" names the interface", "%s is a local address of %s, so packets to it never leave there", to, nameOf(e))
	if service == "" && owner == nil && nodeAt(v, to) == nil { // it may be the only one with that address
		step.Status = api.CheckWarn
		step.Fix = ""
	}
	return []api.Check{step}
}

// isForeignMAC reports whether a next hop is this node, but its MAC is known not to be one of the node's.
func isForeignMAC(v *state.View, h overlay.Hop) bool {
	if n := nodeAt(v, h.Addr); n == nil || !n.Self {
		return false
	}
	own, err := net.Interfaces()
	return err == nil && !slices.ContainsFunc(own, func(i net.Interface) bool { return i.HardwareAddr.String() == h.MAC })
}
