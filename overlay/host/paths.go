package host

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
	"nodenet/overlay/link"
)

// Path is a route of another program.
type Path struct {
	Prefix  netip.Prefix
	Devices []string // of its next hops
	Main    bool     // it is in the main table
}

// PathsTo returns the unicast routes of all tables that cover one of some addresses, also those that lose to a better
// route. It leaves out nodenet's own.
func PathsTo(addrs []netip.Addr) ([]Path, error) {
	addrs = slices.SortedFunc(slices.Values(addrs), netip.Addr.Compare)
	covers := func(p netip.Prefix) bool {
		i, _ := slices.BinarySearchFunc(addrs, p.Addr(), netip.Addr.Compare)
		return i < len(addrs) && p.Contains(addrs[i])
	}
	paths, err := rtnl.Dump(func() (paths []Path, _ error) {
		// A router may have a million routes, so they are not collected first.
		var hopErr error
		err := netlink.RouteListFilteredIter(netlink.FAMILY_ALL, &netlink.Route{Table: unix.RT_TABLE_UNSPEC},
			netlink.RT_FILTER_TABLE, func(r netlink.Route) bool {
				prefix, ok := rtnl.PrefixOf(r.Dst)
				if !ok || r.Type != unix.RTN_UNICAST || r.Protocol == link.RouteProtocol || !covers(prefix) {
					return true
				}
				var devices []string
				devices, hopErr = nextHopDevices(&r, netlink.LinkByIndex)
				paths = append(paths, Path{prefix, devices, r.Table == unix.RT_TABLE_MAIN})
				return hopErr == nil
			})
		return paths, cmp.Or(hopErr, err)
	})
	if err != nil {
		return nil, fmt.Errorf("list routes: %w", err)
	}
	return paths, nil
}

// nextHopDevices asks for each link singly: a list of all links fails while many are being created.
func nextHopDevices(r *netlink.Route, linkByIndex func(int) (netlink.Link, error)) (devices []string, _ error) {
	indexes := []int{r.LinkIndex}
	for _, hop := range r.MultiPath {
		indexes = append(indexes, hop.LinkIndex)
	}
	for _, index := range indexes {
		if index == 0 { // the hop has no link
			continue
		}
		l, err := linkByIndex(index)
		switch {
		case errors.As(err, new(netlink.LinkNotFoundError)): // it has gone, and its routes with it
		case err != nil:
			return nil, fmt.Errorf("look up link %d of the route to %s: %w", index, r.Dst, err)
		default:
			devices = append(devices, l.Attrs().Name)
		}
	}
	return devices, nil
}
