package paths

import (
	"cmp"
	"net"
	"slices"

	"github.com/vishvananda/netlink"

	"nodenet/internal/base/rtnl"
)

// RouterMAC returns the MAC of the default gateway in the main table, preferably that of IPv4. It is nil if the kernel
// has not resolved it, or the route has no gateway.
func RouterMAC() (net.HardwareAddr, error) {
	for _, family := range rtnl.Families {
		routes, err := rtnl.Dump(func() ([]netlink.Route, error) {
			return netlink.RouteListFiltered(family, &netlink.Route{}, netlink.RT_FILTER_DST)
		})
		if err != nil {
			return nil, err
		}
		if routes = slices.DeleteFunc(routes, func(r netlink.Route) bool { return r.Gw == nil }); len(routes) == 0 {
			continue
		}
		best := slices.MinFunc(routes, func(a, b netlink.Route) int { return cmp.Compare(a.Priority, b.Priority) })
		neighbors, err := rtnl.Dump(func() ([]netlink.Neigh, error) { return netlink.NeighList(best.LinkIndex, family) })
		for _, n := range neighbors {
			if n.IP.Equal(best.Gw) && len(n.HardwareAddr) == 6 {
				return n.HardwareAddr, nil
			}
		}
		return nil, err
	}
	return nil, nil
}
