// Package hostaddr reads the addresses of the host's interfaces. The host is the network namespace of
// the calling thread.
package hostaddr

import (
	"net/netip"

	"github.com/vishvananda/netlink"

	"nodenet/internal/base/rtnl"
)

// Addr is an address of an interface.
type Addr struct {
	Prefix netip.Prefix // the address with the length of its subnet; a single address if it has a peer
	Peer   netip.Prefix // the other end of a point-to-point link; zero: none
	Link   int          // index of the interface
	Scope  int          // RT_SCOPE_…
	Flags  int          // IFA_F_…
}

// IP returns the address without its subnet.
func (a Addr) IP() netip.Addr { return a.Prefix.Addr() }

// List returns all addresses in the kernel's order. After an error the list may be incomplete.
func List() ([]Addr, error) { return Read(&netlink.Handle{}, nil, netlink.FAMILY_ALL) }

// Read is List by an open socket, in its namespace, for one link (nil: all) and one address family.
func Read(h *netlink.Handle, link netlink.Link, family int) (out []Addr, _ error) {
	addrs, err := rtnl.Dump(func() ([]netlink.Addr, error) { return h.AddrList(link, family) })
	for _, a := range addrs {
		if p, ok := rtnl.PrefixOf(a.IPNet); ok {
			peer, _ := rtnl.PrefixOf(a.Peer)
			out = append(out, Addr{Prefix: p, Peer: peer, Link: a.LinkIndex, Scope: a.Scope, Flags: a.Flags})
		}
	}
	return out, err
}

// IPs returns the addresses that can be read, without their subnets.
func IPs() (out []netip.Addr) {
	for _, p := range Subnets() {
		out = append(out, p.Addr())
	}
	return out
}

// Subnets returns the addresses that can be read, each with the length of its subnet or of its peer's.
func Subnets() (out []netip.Prefix) {
	addrs, _ := List()
	for _, a := range addrs {
		p := a.Prefix
		if a.Peer.IsValid() {
			p = netip.PrefixFrom(a.IP(), a.Peer.Bits())
		}
		if p.IsValid() {
			out = append(out, p)
		}
	}
	return out
}
