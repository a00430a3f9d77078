package leases

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"sync"

	"nodenet/api"
	"nodenet/dhcp"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
)

// unusable returns a function that tells why a reservation on a network is never given out, or "".
func unusable(sn *state.Snapshot, nw *spec.Network) func(*spec.Reservation) string {
	v := sn.View()
	announced, nodes := map[netip.Addr]string{}, map[netip.Addr]*state.NodeView{}
	if nw.OnLAN() {
		for _, a := range v.FloatingAddrs(state.RoleIngress) {
			announced[a] = "the ingress_address of a node"
		}
		for _, a := range dnsAddresses(v, nw) {
			announced[a] = "the network's dns_address"
		}
		nodes = v.Hosts()
	}
	return func(r *spec.Reservation) string {
		if n := nodes[r.Addr]; n != nil && !mayBeNode(sn, r, n) {
			return "the address of node " + n.Name
		}
		why := cmp.Or(ipam.Unreservable(v, *nw, r.Addr), announced[r.Addr])
		for _, s := range sn.ServicesWith(state.ByAddr(r.Addr)) {
			if nw.OnLAN() && s.Announce && slices.Contains(s.Addresses, r.Addr) {
				why = cmp.Or(why, "announced for service "+s.FullName())
			}
		}
		return why
	}
}

// mayBeNode reports whether a node may have a reserved address from DHCP, as any other machine.
func mayBeNode(sn *state.Snapshot, r *spec.Reservation, n *state.NodeView) bool {
	l := sn.NewLease(r.Network, r.Addr)
	lease, ok := state.Lookup[state.LeaseValue](sn, state.ID{Class: state.Lease, Kind: state.KindLease, Key: l.Key()})
	return ok && lease.Bound() || r.Name == n.Name || dhcp.HasCard(n, r.MAC)
}

// checkUsable refuses a reservation that could never be given out.
func checkUsable(sn *state.Snapshot, r *spec.Reservation) error {
	if why := unusable(sn, &sn.View().Network(r.Network).Network)(r); why != "" {
		return api.Invalid("reserve %s: no machine can get it (%s): choose another address", r.Addr, why)
	}
	return nil
}

// unusable describes the stored reservations of a network that are never given out.
func (p *Pool) unusable(network string) (list []string) {
	sn := p.Store.Snapshot()
	nw, ok := p.Network(sn, network)
	if !ok {
		return nil
	}
	why := sync.OnceValue(func() func(*spec.Reservation) string { return unusable(sn, nw) })
	for rec, r := range state.All[spec.Reservation](sn) {
		elsewhere := nw.Local() && rec.ID.Class == state.Owner && rec.ID.Owner != p.Self
		if r.Network != network || elsewhere || !nw.Prefix.Contains(r.Addr) {
			continue
		}
		if w := why()(r); w != "" {
			list = append(list, fmt.Sprintf("%s for %s (%s)", r.Addr, r.Machine(), w))
		}
	}
	slices.Sort(list)
	return slices.Compact(list) // several Nodefiles may have the same
}
