package host

import (
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/hostaddr"
)

// keepalived, Pacemaker and kube-vip add an address that moves to another host later. They give it the length 32, or
// that of its subnet, which makes it a secondary one. A peer may well connect to it, but it must not become the node's.

// Primary returns the host's main address in the subnet of a further IPv4 address. Others are returned as they are.
func Primary(a netip.Addr) netip.Addr {
	addrs, _ := hostaddr.List() // an address that is not listed stays
	return primaryAmong(addrs, a)
}

func primaryAmong(addrs []hostaddr.Addr, a netip.Addr) netip.Addr {
	if !slices.ContainsFunc(addrs, func(x hostaddr.Addr) bool { return x.IP() == a && mayFloat(x) }) {
		return a
	}
	for _, x := range addrs {
		if !mayFloat(x) && x.Scope == unix.RT_SCOPE_UNIVERSE && x.Prefix.Contains(a) {
			return x.IP()
		}
	}
	return a
}

func mayFloat(a hostaddr.Addr) bool {
	return a.IP().Is4() && !a.Peer.IsValid() && (a.Prefix.IsSingleIP() || a.Flags&unix.IFA_F_SECONDARY != 0)
}
