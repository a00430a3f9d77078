package format1

import (
	"fmt"

	"github.com/vishvananda/netlink"
)

// RemoveResolverAddr removes the resolver's address from lo, where it is in the way of the route that
// has this job today. It returns what it did, as commands.
func RemoveResolverAddr() (done []string, _ error) {
	lo, err := netlink.LinkByName("lo")
	if err != nil {
		return nil, fmt.Errorf("find lo: %w", err)
	}
	addrs, err := netlink.AddrList(lo, netlink.FAMILY_V4)
	if err != nil {
		return nil, fmt.Errorf("list the addresses of lo: %w", err)
	}
	for _, a := range addrs {
		if a.Label != "lo:nodenet" {
			continue
		}
		if err := netlink.AddrDel(lo, &a); err != nil {
			return done, fmt.Errorf("remove %s from lo: %w", a.IPNet, err)
		}
		done = append(done, fmt.Sprintf("ip addr del %s dev lo", a.IPNet))
	}
	return done, nil
}
