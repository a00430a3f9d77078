package overlay

import (
	"cmp"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
)

// Hop is where a kernel sends a packet first.
type Hop struct {
	Src, Addr   netip.Addr // Addr is the gateway, or the destination itself
	Dev, DevMAC string
	MAC         string // of Addr; empty: not known
	Silent      bool   // Addr was asked for its MAC, and has not answered
}

// HopTo looks up the route and the neighbour entry for an address, in the calling thread's network namespace.
func HopTo(to netip.Addr) (Hop, error) {
	routes, err := netlink.RouteGet(to.AsSlice())
	if len(routes) == 0 {
		return Hop{}, cmp.Or[error](err, unix.ENETUNREACH)
	}
	r := routes[0]
	dev, err := netlink.LinkByIndex(r.LinkIndex)
	if err != nil {
		return Hop{}, err
	}
	h := Hop{Src: rtnl.AddrOf(r.Src), Addr: cmp.Or(rtnl.AddrOf(r.Gw), to), Dev: dev.Attrs().Name,
		DevMAC: dev.Attrs().HardwareAddr.String()}
	list, err := rtnl.Dump(func() ([]netlink.Neigh, error) { return netlink.NeighList(r.LinkIndex, rtnl.FamilyOf(to)) })
	for _, n := range list {
		if rtnl.AddrOf(n.IP) == h.Addr {
			h.MAC, h.Silent = n.HardwareAddr.String(), n.State&(netlink.NUD_INCOMPLETE|netlink.NUD_FAILED) != 0
		}
	}
	return h, err
}

// RouteArrival repeats the kernel's routing decision for a packet that arrived by an interface, in the calling thread's
// network namespace. It returns the interface's name, and the kernel's error if it refuses the packet.
func RouteArrival(from, to netip.Addr, index int, mark uint32) (dev string, refusal, err error) {
	l, err := netlink.LinkByIndex(index)
	if err != nil {
		return "", nil, fmt.Errorf("find interface %d: %w", index, err)
	}
	dev = l.Attrs().Name
	_, refusal = netlink.RouteGetWithOptions(to.AsSlice(),
		&netlink.RouteGetOptions{Iif: dev, SrcAddr: from.AsSlice(), Mark: mark})
	return dev, refusal, nil
}
