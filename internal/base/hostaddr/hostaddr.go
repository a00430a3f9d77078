// Package hostaddr reads the addresses of the host's interfaces. The host is the network namespace of
// the calling thread.
package hostaddr

import (
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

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

// Receives reports whether the address has its local route, without which nothing arrives there. A tentative address
// (RFC 4862 §5.4) has none. A new IPv6 address gets it from a work queue, and can be bound before that.
func (a Addr) Receives() bool {
	routes, err := netlink.RouteGetWithOptions(a.IP().AsSlice(), &netlink.RouteGetOptions{OifIndex: a.Link})
	return err == nil && len(routes) > 0 && routes[0].Type == unix.RTN_LOCAL
}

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
		if p := a.subnet(); p.IsValid() {
			out = append(out, p)
		}
	}
	return out
}

func (a Addr) subnet() netip.Prefix {
	if a.Peer.IsValid() {
		return netip.PrefixFrom(a.IP(), a.Peer.Bits())
	}
	return a.Prefix
}

// Named is an element of Subnets with the name of its interface.
type Named struct {
	Interface string
	Prefix    netip.Prefix
}

// ListNamed returns the addresses that are not link-local. It asks for each name, because a list of all links would
// delay containers that start.
func ListNamed() (out []Named, _ error) {
	addrs, err := List()
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("read interface names: %w", err)
	}
	defer func() { _ = unix.Close(fd) }()
	for _, a := range addrs {
		var r unix.Ifreq
		r.SetUint32(uint32(a.Link))
		if !a.IP().IsLinkLocalUnicast() && unix.IoctlIfreq(fd, unix.SIOCGIFNAME, &r) == nil { // else the link is gone
			out = append(out, Named{r.Name(), a.subnet()})
		}
	}
	return out, nil
}
