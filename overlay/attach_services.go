package overlay

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/hostaddr"
	"nodenet/internal/base/netns"
	"nodenet/internal/base/rtnl"
	"nodenet/overlay/link"
	"nodenet/spec"
)

// serviceMetric is that of our routes in a container. Docker adds its own with 0, and fails if one exists.
const serviceMetric = 1

// RouteServices makes a container reach services by the right interfaces. The routes of each interface are those
// that it may carry. A destination stays on its interface as long as that is one of them, so connections stay.
func (o *Overlay) RouteServices(a *spec.Attachment, services spec.ServiceRange) error {
	return netns.In(a.Netns, func() error {
		addrs, err := hostaddr.List()
		if err != nil {
			return fmt.Errorf("list addresses: %w", err)
		}
		c := containerRoutes{links: map[netip.Addr]int{}, via: map[netip.Prefix][]netip.Addr{}}
		for _, i := range a.Interfaces {
			for _, own := range i.Addrs {
				at := slices.IndexFunc(addrs, func(x hostaddr.Addr) bool { return x.IP() == own.Prefix.Addr() })
				if at >= 0 && own.Gateway.IsValid() { // otherwise the runtime is adding or removing the interface
					c.links[own.Gateway], c.addrs = addrs[at].Link, append(c.addrs, own)
				}
			}
			for _, r := range i.Routes {
				if c.links[r.Via] != 0 {
					c.via[r.Prefix] = append(c.via[r.Prefix], r.Via)
				}
			}
		}
		c.have, err = rtnl.Dump(func() ([]netlink.Route, error) { return netlink.RouteList(nil, netlink.FAMILY_ALL) })
		if err != nil {
			return fmt.Errorf("list routes: %w", err)
		}
		return errors.Join(c.replies(), c.removeStale(services), c.addMissing())
	})
}

// containerRoutes is used in the container's namespace.
type containerRoutes struct {
	addrs []spec.InterfaceAddr
	links map[netip.Addr]int            // by gateway
	via   map[netip.Prefix][]netip.Addr // the gateways that a destination may have
	have  []netlink.Route
}

// replies makes packets leave by the interface whose address they have, where the default route is another one's.
func (c *containerRoutes) replies() error {
	for _, a := range c.addrs {
		index, family := c.links[a.Gateway], rtnl.FamilyOf(a.Gateway)
		at := slices.IndexFunc(c.have, func(r netlink.Route) bool {
			dst, _ := rtnl.PrefixOf(r.Dst)
			return r.Family == family && dst.Bits() <= 0 && r.Gw != nil
		})
		if at < 0 || c.have[at].LinkIndex == index {
			continue
		}
		rules, err := rtnl.Dump(func() ([]netlink.Rule, error) { return netlink.RuleList(family) })
		if err != nil {
			return fmt.Errorf("list rules: %w", err)
		}
		if slices.ContainsFunc(rules, func(r netlink.Rule) bool {
			return r.Table == replyTable+index && r.Src != nil && rtnl.AddrOf(r.Src.IP) == a.Prefix.Addr()
		}) {
			continue
		}
		if err := replyFrom(a, index); err != nil {
			return fmt.Errorf("route what is sent from %s: %w", a.Prefix.Addr(), err)
		}
	}
	return nil
}

// removeStale removes the routes to single services by an interface that does not reach them.
func (c *containerRoutes) removeStale(services spec.ServiceRange) error {
	for _, r := range c.have {
		dst, _ := rtnl.PrefixOf(r.Dst)
		via := rtnl.AddrOf(r.Gw)
		if !dst.IsSingleIP() || c.links[via] == 0 || slices.Contains(c.via[dst], via) ||
			!services.Prefix.Contains(dst.Addr()) && !services.Prefix6.Contains(dst.Addr()) {
			continue
		}
		if err := netlink.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("remove route %s via %s: %w", dst, via, err)
		}
	}
	return nil
}

// addMissing adds a route for each destination that the kernel would send elsewhere. Ranges come first, because
// they change the way of the addresses in them.
func (c *containerRoutes) addMissing() error {
	for _, single := range []bool{false, true} {
		for dst, gateways := range c.via {
			if dst.IsSingleIP() != single {
				continue
			}
			now, err := netlink.RouteGet(dst.Addr().AsSlice()) // fails without a route
			if err == nil && len(now) > 0 && slices.Contains(gateways, rtnl.AddrOf(now[0].Gw)) {
				continue
			}
			via := gateways[0]
			if err == nil && len(now) > 0 && now[0].Type == unix.RTN_BROADCAST { // it is a container's static address
				if err := netlink.RouteDel(&netlink.Route{LinkIndex: c.links[via], Dst: rtnl.IPNet(dst),
					Table: unix.RT_TABLE_LOCAL, Type: unix.RTN_BROADCAST, Scope: netlink.SCOPE_LINK}); err != nil {
					return fmt.Errorf("remove broadcast route %s: %w", dst, err)
				}
			}
			if err := netlink.RouteReplace(&netlink.Route{LinkIndex: c.links[via], Dst: rtnl.IPNet(dst), Gw: via.AsSlice(),
				Priority: serviceMetric, Flags: unix.RTNH_F_ONLINK, Protocol: link.RouteProtocol}); err != nil {
				return fmt.Errorf("add route %s via %s: %w", dst, via, err)
			}
		}
	}
	return nil
}
