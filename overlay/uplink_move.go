package overlay

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
	"nodenet/overlay/link"
)

// linkConfig is what the host has given a link, as the kernel has it. Link-local addresses, and our own routes, are
// no part of it.
type linkConfig struct {
	addrs  []netlink.Addr
	routes []netlink.Route
}

func prefixOf(a netlink.Addr) netip.Prefix {
	p, _ := rtnl.PrefixOf(a.IPNet)
	return p
}

// autoconfigured reports whether router advertisements keep an address alive. Those of DHCPv6 have no subnet.
func autoconfigured(a netlink.Addr) bool {
	return a.Flags&unix.IFA_F_PERMANENT == 0 && prefixOf(a).Addr().Is6() && !prefixOf(a).IsSingleIP()
}

// leased reports whether an address ends unless a DHCP client renews it.
func leased(a netlink.Addr) bool { return a.Flags&unix.IFA_F_PERMANENT == 0 && !autoconfigured(a) }

// advertised reports whether a route follows from router advertisements, or from an IPv6 address.
func advertised(r netlink.Route) bool {
	return r.Family == unix.AF_INET6 && (r.Protocol == unix.RTPROT_RA || r.Protocol == unix.RTPROT_KERNEL)
}

func (k *netlinkKernel) addrsOf(l netlink.Link) ([]netlink.Addr, error) {
	addrs, err := rtnl.Dump(func() ([]netlink.Addr, error) { return k.h.AddrList(l, netlink.FAMILY_ALL) })
	if err != nil {
		return nil, fmt.Errorf("list addresses of %s: %w", l.Attrs().Name, err)
	}
	return addrs, nil
}

// configOf reads the configuration of a link, in the order in which another link can get it.
func (k *netlinkKernel) configOf(l netlink.Link) (c linkConfig, _ error) {
	addrs, err := k.addrsOf(l)
	if err != nil {
		return c, err
	}
	ownPrefixRoutes := false
	for _, a := range addrs {
		switch ip := prefixOf(a).Addr(); {
		case ip.IsLinkLocalUnicast() || a.Flags&unix.IFA_F_DADFAILED != 0:
		case ip.Is6(): // listed from the newest to the oldest
			c.addrs = slices.Insert(c.addrs, 0, a)
		default:
			c.addrs = append(c.addrs, a)
			ownPrefixRoutes = ownPrefixRoutes || a.Flags&unix.IFA_F_NOPREFIXROUTE != 0
		}
	}
	for _, family := range rtnl.Families {
		routes, err := allRoutes(k.h, family)
		if err != nil {
			return c, fmt.Errorf("list routes: %w", err)
		}
		for _, r := range routes {
			_, uses := hopBy(r, l)
			// NetworkManager adds the routes to its subnets itself, under the kernel's name.
			implied := r.Protocol == unix.RTPROT_KERNEL && r.Dst != nil &&
				(r.Dst.IP.IsLinkLocalUnicast() || r.Dst.IP.IsMulticast() || family == unix.AF_INET && !ownPrefixRoutes)
			if uses && !implied && r.Dst != nil && r.Type == unix.RTN_UNICAST && r.Protocol != link.RouteProtocol {
				c.routes = append(c.routes, r)
			}
		}
	}
	// A gateway must be reachable before the routes by it.
	far := func(r netlink.Route) int { return falseFirst(r.Gw != nil || r.Via != nil || len(r.MultiPath) > 0) }
	slices.SortStableFunc(c.routes, func(a, b netlink.Route) int { return far(a) - far(b) })
	return c, nil
}

// hopBy returns a route with only its first next hop on a link, and whether it has one.
func hopBy(r netlink.Route, l netlink.Link) (netlink.Route, bool) {
	for _, hop := range r.MultiPath {
		if hop.LinkIndex == l.Attrs().Index {
			r.LinkIndex, r.Gw, r.Via, r.Flags = hop.LinkIndex, hop.Gw, hop.Via, hop.Flags
			break
		}
	}
	return r, r.LinkIndex == l.Attrs().Index
}

// rerouted returns a route as a request for it, with the link to in place of from.
func rerouted(r netlink.Route, from, to netlink.Link) *netlink.Route {
	swap := func(index int) int {
		if from != nil && index == from.Attrs().Index {
			return to.Attrs().Index
		}
		return index
	}
	r.Flags &= unix.RTNH_F_ONLINK // the others tell of its state, and the kernel refuses them
	if len(r.MultiPath) == 0 {
		r.LinkIndex = to.Attrs().Index
	}
	r.MultiPath = slices.Clone(r.MultiPath)
	for i, hop := range r.MultiPath {
		h := *hop
		h.LinkIndex, h.Flags = swap(h.LinkIndex), h.Flags&unix.RTNH_F_ONLINK
		r.MultiPath[i] = &h
	}
	return &r
}

// leastLease is the time that a DHCP client has to renew an address which its card gets back.
const leastLease = time.Hour

// withLeases returns the configuration in which the leased addresses end at their times, or without a time never.
func (c linkConfig) withLeases(ends map[netip.Prefix]time.Time) linkConfig {
	c.addrs = slices.Clone(c.addrs)
	for i := range c.addrs {
		a := &c.addrs[i]
		if end, ok := ends[prefixOf(*a)]; ok && end.IsZero() {
			a.ValidLft, a.PreferedLft = 0, 0
		} else if ok {
			a.ValidLft = int(max(time.Until(end), leastLease).Seconds())
			a.PreferedLft = a.ValidLft
		}
	}
	return c
}

// moveConfig takes a configuration from one link to another one, which is up. From may be nil. The addresses are the
// host's all the time, so that sockets and other links' routes that name them stay.
func (k *netlinkKernel) moveConfig(c linkConfig, from, to netlink.Link) error {
	var errs []error
	for _, a := range c.addrs {
		if err := k.h.AddrReplace(to, movedAddr(a, from)); err != nil {
			errs = append(errs, fmt.Errorf("add address %s: %w", a.IPNet, err))
		}
	}
	if from != nil {
		errs = append(errs, k.delRoutes(c.routes, from))
	}
	for _, r := range c.routes {
		var err error
		dst, _ := rtnl.PrefixOf(r.Dst)
		switch {
		case !advertised(r):
			err = k.h.RouteAppend(rerouted(r, from, to)) // another card may have a route of the same metric
		case !slices.ContainsFunc(c.addrs, func(a netlink.Addr) bool { return prefixOf(a).Masked() == dst }):
			hop, _ := hopBy(*rerouted(r, from, to), to)
			err = k.addInterimRoute(hop)
		}
		if err != nil && !errors.Is(err, unix.EEXIST) {
			errs = append(errs, fmt.Errorf("add route %s: %w", r.Dst, err))
		}
	}
	if from == nil {
		return errors.Join(errs...)
	}
	for _, a := range c.addrs {
		errs = append(errs, unlessGone(k.h.AddrDel(from, &netlink.Addr{IPNet: a.IPNet, Peer: a.Peer})))
	}
	return errors.Join(errs...)
}

// movedAddr returns an address of a link as a request for another link.
func movedAddr(a netlink.Addr, from netlink.Link) *netlink.Addr {
	if p := prefixOf(a); p.Addr().Is6() {
		if a.Flags&unix.IFA_F_TEMPORARY != 0 { // it serves its connections, and the kernel makes a new one
			a.PreferedLft = 0
		}
		if !p.IsSingleIP() {
			a.Flags &^= unix.IFA_F_NOPREFIXROUTE
		}
		// The host has checked it on this LAN.
		a.Flags = a.Flags&(unix.IFA_F_NOPREFIXROUTE|unix.IFA_F_MANAGETEMPADDR) | unix.IFA_F_NODAD
		return &a
	}
	a.Flags &= unix.IFA_F_NOPREFIXROUTE
	if from != nil && a.Label == from.Attrs().Name {
		a.Label = ""
	}
	if a.Broadcast == nil {
		a.Broadcast = net.IPv4zero // or the library makes one up
	}
	return &a
}

// delRoutes deletes routes of a link.
func (k *netlinkKernel) delRoutes(routes []netlink.Route, l netlink.Link) error {
	for _, r := range slices.Backward(routes) {
		_ = k.h.RouteDel(rerouted(r, l, l)) // what stays is found below
	}
	left, err := k.configOf(l)
	errs := []error{err}
	for _, r := range left.routes {
		if !slices.ContainsFunc(routes, r.Equal) {
			continue
		}
		// A route with a nexthop object is listed with its gateway, but not found by it.
		bare := netlink.Route{Dst: r.Dst, Table: r.Table, Priority: r.Priority, Protocol: r.Protocol,
			Scope: r.Scope, Tos: r.Tos}
		if err := unlessGone(k.h.RouteDel(&bare)); err != nil {
			errs = append(errs, fmt.Errorf("delete route %s: %w", r.Dst, err))
		}
	}
	return errors.Join(errs...)
}
