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
	if e := v.WorkloadAt(addr); e != nil { // it may be asleep, and then no probe finds it
		out.Why = usedBy(e, addr)
		return out
	}
	ranked := v.Ranked(addr.String(), func(n *state.NodeView) bool {
		return n.Refused == "" && onLAN(n, addr) &&
			slices.ContainsFunc(n.DHCP, func(l state.DHCPLAN) bool { return l.DNSAddress == addr })
	})
	out.Order = candidates(ranked, addr)
	able := slices.DeleteFunc(ranked, func(n *state.NodeView) bool { return n.Left || !n.Responds() })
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

// usedBy says which machine or workload has a `dns_address`, and how it becomes free.
func usedBy(e *state.EndpointView, addr netip.Addr) string {
	name := cmp.Or(e.Name, e.MAC, e.ID)
	if !e.Lease && e.Kind != state.EndpointDHCP {
		return fmt.Sprintf("workload %s has it: attach that again, or write a free address after `dns_address`", name)
	}
	return fmt.Sprintf("leased to %s, which gets another address at its next renewal: if that machine is gone, run "+
		"`nodectl lease end %s`", name, addr)
}

// dnsUserChanged reports whether an endpoint has got or lost a `dns_address`.
func dnsUserChanged(v *state.View, changes []state.Change[state.EndpointView]) bool {
	if len(changes) == 0 {
		return false
	}
	dns := v.DNSAddresses()
	has := func(e *state.EndpointView) bool {
		return e != nil && slices.ContainsFunc(e.Addrs, func(a netip.Addr) bool { return slices.Contains(dns, a) })
	}
	return slices.ContainsFunc(changes, func(c state.Change[state.EndpointView]) bool {
		return has(c.Old) || has(c.New)
	})
}
