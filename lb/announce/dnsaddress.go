package announce

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"nodenet/internal/state"
)

// electDNS chooses the node for the address that DHCP names as a LAN's name server, among the living ones on that LAN
// whose network has it. Clients repeat a question, so a move costs little. host is the node that has the address itself.
func electDNS(v *state.View, addr netip.Addr, services []*state.ServiceView, host string) Address {
	out := Address{Addr: addr, Services: keysOf(services)}
	if host != "" {
		out.Why = fmt.Sprintf("node %s has it on an interface: write a free address after `dns_address`", host)
		return out
	}
	ranked := v.Ranked(addr.String(), func(n *state.NodeView) bool {
		return n.Refused == "" && onLAN(n, addr) &&
			slices.ContainsFunc(n.DHCP, func(l state.DHCPLAN) bool { return l.DNSAddress == addr })
	})
	out.Order = candidates(ranked, addr)
	able := slices.DeleteFunc(ranked, func(n *state.NodeView) bool { return n.Left || !n.Self && !n.State.Living() })
	switch {
	case len(able) > 0:
		best := slices.MaxFunc(able, func(a, b *state.NodeView) int { // the first of equals
			return cmp.Or(state.DrainedLast(b, a), cmp.Compare(stable(a), stable(b)))
		})
		out.Owner, out.Name = best.ID, best.Name
	case len(out.Order) == 0:
		out.Why = "no node with this `dns_address` has an address of its own on the LAN"
	default:
		out.Why = "no node with this `dns_address` is alive"
	}
	return out
}
