package paths

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
	"nodenet/internal/paths/neighbor"
)

// Hardly any host has a route of its own for these reserved addresses (RFC 7526, RFC 5180). Looking them up is cheaper
// than listing a large table, and respects routing rules. No packet is sent.
var (
	elsewhere4 = netip.MustParseAddr("192.88.99.254")
	elsewhere6 = netip.MustParseAddr("2001:2::fffe")
)

// Gateway returns the default gateway on one link, in the IP version of a neighbour; invalid: there is none.
func Gateway(l neighbor.Link, near netip.Addr) (netip.Addr, error) {
	_, gateway, err := DefaultRoute(l.AddrNear(near), l.Index)
	if gateway.Is4() != near.Is4() {
		return netip.Addr{}, err
	}
	return gateway, err
}

// DefaultRoute returns the interface and the gateway of the default route for packets from an own address. link
// restricts it to one interface, unless it is 0. The index is 0 without a route, and the gateway may be invalid.
func DefaultRoute(from netip.Addr, link int) (index int, gateway netip.Addr, _ error) {
	to := elsewhere6
	if from.Is4() {
		to = elsewhere4
	}
	routes, err := netlink.RouteGetWithOptions(to.AsSlice(),
		&netlink.RouteGetOptions{SrcAddr: from.AsSlice(), OifIndex: link})
	switch {
	case errors.Is(err, unix.ENETUNREACH), errors.Is(err, unix.EHOSTUNREACH), err == nil && len(routes) == 0:
		return 0, netip.Addr{}, nil
	case err != nil:
		return 0, netip.Addr{}, fmt.Errorf("look up the default route from %s: %w", from, err)
	}
	return routes[0].LinkIndex, rtnl.AddrOf(routes[0].Gw), nil
}
