package state

import (
	"net/netip"

	"nodenet/spec"
)

// Router6 is the IPv6 router of the machines with a DHCP lease. The bridge of every node has this address, so a
// machine that moves keeps its default route. It is not fe80::1, which routers among the machines often have.
var Router6 = netip.MustParseAddr("fe80::6e6e:1")

// ServesIPv6 reports whether machines with a lease get router advertisements and DHCPv6.
func (n *NetworkView) ServesIPv6() bool { return n.DHCP && n.DHCPv6 && n.HasIPv6() }

// KeepIPv6 takes over the IPv6 address of the record that a lease replaces, if the same machine still has it at
// a time in Unix seconds. Old may be nil.
func (l *LeaseValue) KeepIPv6(old *LeaseValue, now int64) {
	if old != nil && !old.Declined && old.MAC == l.MAC && old.Expires6 > now {
		l.Addr6, l.Expires6 = old.Addr6, old.Expires6
	}
}

// leaseAddrs returns the addresses of a lease that is used. Its IPv6 address counts if it has the offset of
// the IPv4 one as any node defines the network, or lies in a former range.
func (o *ownership) leaseAddrs(l *LeaseValue) []netip.Addr {
	if !l.Addr6.Is6() {
		return []netip.Addr{l.Addr}
	}
	counts := spec.Within(l.Addr6, o.former[l.Network])
	for _, n := range o.prefixes[l.Network] {
		counts = counts || n.Twin(l.Addr) == l.Addr6
	}
	if !counts {
		return []netip.Addr{l.Addr}
	}
	return []netip.Addr{l.Addr, l.Addr6}
}
