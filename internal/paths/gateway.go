package paths

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
)

// Hardly any host has a route of its own for these reserved addresses (RFC 7526, RFC 5180). Looking them up is cheaper
// than listing a large table, and respects routing rules. No packet is sent.
var (
	elsewhere4 = netip.MustParseAddr("192.88.99.254")
	elsewhere6 = netip.MustParseAddr("2001:2::fffe")
)

// Gateway is the next hop of a default route. The zero value means that there is no such route.
type Gateway struct {
	Link int        // index of the interface
	Addr netip.Addr // invalid: the route has no next hop in its own IP version, as that of a VPN
}

// DefaultGateway returns the gateway of packets from an own address. The unspecified address stands for any of its IP
// version. link restricts the lookup to one interface, unless it is 0.
func DefaultGateway(from netip.Addr, link int) (Gateway, error) {
	to := elsewhere6
	if from.Is4() {
		to = elsewhere4
	}
	options := &netlink.RouteGetOptions{OifIndex: link}
	if !from.IsUnspecified() {
		options.SrcAddr = from.AsSlice()
	}
	routes, err := netlink.RouteGetWithOptions(to.AsSlice(), options)
	switch {
	case errors.Is(err, unix.ENETUNREACH), errors.Is(err, unix.EHOSTUNREACH), err == nil && len(routes) == 0:
		return Gateway{}, nil
	case err != nil:
		return Gateway{}, fmt.Errorf("look up the default route from %s: %w", from, err)
	}
	g := Gateway{Link: routes[0].LinkIndex}
	if via := rtnl.AddrOf(routes[0].Gw); via.Is4() == from.Is4() {
		g.Addr = via
	}
	return g, nil
}

// MAC returns the gateway's address from the kernel's neighbour table; nil: it is not resolved.
func (g Gateway) MAC() (net.HardwareAddr, error) {
	family := unix.AF_INET6
	if g.Addr.Is4() {
		family = unix.AF_INET
	}
	neighbors, err := rtnl.Dump(func() ([]netlink.Neigh, error) { return netlink.NeighList(g.Link, family) })
	if err != nil {
		return nil, fmt.Errorf("look up the MAC of gateway %s: %w", g.Addr, err)
	}
	for _, n := range neighbors {
		if rtnl.AddrOf(n.IP) == g.Addr && len(n.HardwareAddr) == 6 {
			return n.HardwareAddr, nil
		}
	}
	return nil, nil
}
