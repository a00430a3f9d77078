// Package host finds out what the machine has without nodenet: the address by which other nodes reach it, its
// links, and the settings that it boots with. It changes nothing. The host is the network namespace of the
// calling thread.
package host

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/hostaddr"
	"nodenet/internal/base/rtnl"
	"nodenet/overlay/link"
)

// Net is the host's place in its network.
type Net struct {
	Underlay    netip.Addr     // VTEP address and source of plain routes
	UnderlayDev string         // the device that carries it
	UnderlayMTU int            // bytes; 0: 1500
	OnLink      []netip.Prefix // of UnderlayDev
	// NoARP says that UnderlayDev ignores the next hops of routes, as the devices of WireGuard and other VPNs do.
	NoARP bool
	// Reachable are the addresses at which other machines may reach this host,
	// private ones first; among those Underlay.
	Reachable []netip.Addr
	// Links are the host's links that nodenet did not make, by name, with the MAC
	// if it is a bridge.
	Links map[string]string
	// Devices are the links of the host and of nodenet, by name.
	Devices map[string]Device
	Routing Routing
}

// listing is the links and addresses of the calling thread's network namespace.
type listing struct {
	links   map[int]netlink.Link // by index
	addrs   []hostaddr.Addr
	routing Routing
}

func list() (*listing, error) {
	links, err := rtnl.Dump(netlink.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list links: %w", err)
	}
	addrs, err := hostaddr.List()
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	routing, err := ReadRouting()
	if err != nil {
		return nil, err
	}
	h := &listing{links: map[int]netlink.Link{}, addrs: addrs, routing: routing}
	for _, l := range links {
		h.links[l.Attrs().Index] = l
	}
	return h, nil
}

// Observe finds the device that carries the address want. With a zero want it takes the source address of the
// default route, or without one the only address that the host has. It waits for nothing: a host whose address
// has yet to come gets an error with Links and Devices, and may ask again.
func Observe(want netip.Addr) (Net, error) {
	h, err := list()
	if err != nil {
		return Net{}, err
	}
	if want = want.Unmap(); want.IsValid() {
		l, err := h.local(want, 0)
		if err != nil || l.UnderlayDev != "lo" {
			return l, err
		}
		// Hosts that take part in routing have their address on lo. Its packets leave by another device.
		if src, dev, err := h.defaultSource(); err == nil && src == want {
			return h.local(want, dev)
		}
		return l, nil
	}
	src, dev, err := h.defaultSource()
	if err != nil {
		return h.seen(), err
	}
	return h.local(src, dev)
}

// seen is what is known of a host without an address.
func (h *listing) seen() Net {
	return Net{Links: foreignLinks(slices.Collect(maps.Values(h.links))), Devices: h.devices(), Routing: h.routing}
}

// ObserveSuccessor is Observe for an address that took the place of was.Underlay on
// its device, as after a DHCP server gave another one.
func ObserveSuccessor(was Net) (Net, error) {
	h, err := list()
	if err != nil {
		return Net{}, err
	}
	for _, a := range h.reachable() {
		if mayFloat(a) && slices.ContainsFunc(was.OnLink, func(p netip.Prefix) bool { return p.Contains(a.IP()) }) {
			continue
		}
		if h.links[a.Link].Attrs().Name == was.UnderlayDev && a.IP().Is4() == was.Underlay.Is4() {
			return h.local(a.IP(), a.Link)
		}
	}
	return h.seen(), fmt.Errorf("%s has no other address than %s", was.UnderlayDev, was.Underlay)
}

// local describes the host by its address on a device; dev 0: on any.
func (h *listing) local(addr netip.Addr, dev int) (Net, error) {
	for _, a := range h.addrs {
		if a.IP() == addr && (dev == 0 || dev == a.Link) {
			dev = a.Link
			break
		}
	}
	on, ok := h.links[dev]
	if !ok {
		return h.seen(), fmt.Errorf("no interface of this host has the address %s", addr)
	}
	l := h.seen()
	l.Underlay, l.UnderlayDev, l.UnderlayMTU, l.Reachable = addr, on.Attrs().Name, on.Attrs().MTU, []netip.Addr{addr}
	l.NoARP = on.Attrs().RawFlags&unix.IFF_NOARP != 0
	for _, a := range h.reachable() {
		if ip := a.IP(); !slices.Contains(l.Reachable, ip) {
			l.Reachable = append(l.Reachable, ip)
		}
	}
	isPrivate := slices.DeleteFunc(slices.Clone(l.Reachable), func(a netip.Addr) bool { return !a.IsPrivate() })
	l.Reachable = append(isPrivate, slices.DeleteFunc(l.Reachable, netip.Addr.IsPrivate)...)
	if on.Attrs().Flags&net.FlagLoopback != 0 {
		return l, nil // no other node is on it
	}
	for _, a := range h.addrs {
		p := a.Prefix
		if a.Link == dev && !p.IsSingleIP() && !p.Addr().IsLinkLocalUnicast() &&
			!slices.Contains(l.OnLink, p.Masked()) {
			l.OnLink = append(l.OnLink, p.Masked())
		}
	}
	slices.SortFunc(l.OnLink, netip.Prefix.Compare)
	return l, nil
}

// reachable lists the addresses at which other machines may reach this host. Those of
// bridges that lead to nothing but containers and virtual machines are none, whoever made them.
func (h *listing) reachable() []hostaddr.Addr {
	uplink := map[int]bool{} // bridges with a port that is a network card
	for _, l := range h.links {
		if r := link.RoleOf(l.Type()); r != link.Port && r != link.Tunnel && l.Type() != "tuntap" {
			uplink[l.Attrs().MasterIndex] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(h.addrs), func(a hostaddr.Addr) bool {
		l, ok := h.links[a.Link]
		if !ok || a.Scope != unix.RT_SCOPE_UNIVERSE || !link.IsUplink(l) && (link.IsOurs(l) || l.Type() == link.BridgeType &&
			!uplink[a.Link]) {
			return true
		}
		// Single addresses are often floating ones. An IPv6 address of a client's privacy
		// extensions soon changes again, and of one that is not checked yet no packet goes out.
		p := a.Prefix
		const fleeting = unix.IFA_F_TEMPORARY | unix.IFA_F_DEPRECATED | unix.IFA_F_TENTATIVE | unix.IFA_F_DADFAILED
		flags := l.Attrs().Flags
		return p.IsSingleIP() || p.Addr().Is6() && a.Flags&fleeting != 0 ||
			flags&net.FlagUp == 0 || flags&net.FlagLoopback != 0
	})
}

// defaultSource returns the source address and device of the best default
// route, IPv4 before IPv6.
func (h *listing) defaultSource() (netip.Addr, int, error) {
	for _, family := range rtnl.Families {
		routes, err := rtnl.Dump(func() ([]netlink.Route, error) { return netlink.RouteList(nil, family) })
		if err != nil {
			return netip.Addr{}, 0, fmt.Errorf("list routes: %w", err)
		}
		routes = slices.DeleteFunc(routes, func(r netlink.Route) bool {
			p, ok := rtnl.PrefixOf(r.Dst)
			return !ok || p.Bits() > 0 || r.Type != unix.RTN_UNICAST || r.Protocol == link.RouteProtocol
		})
		slices.SortStableFunc(routes, func(a, b netlink.Route) int { return cmp.Compare(a.Priority, b.Priority) })
		for _, r := range routes {
			dev := r.LinkIndex
			if dev == 0 && len(r.MultiPath) > 0 {
				dev = r.MultiPath[0].LinkIndex
			}
			if src := rtnl.AddrOf(r.Src); src.IsValid() {
				return src, dev, nil
			}
			for _, a := range h.addrs {
				ip := a.IP()
				if a.Link == dev && a.Scope == unix.RT_SCOPE_UNIVERSE && ip.Is4() == (family == unix.AF_INET) {
					return ip, dev, nil
				}
			}
		}
	}
	// An isolated network may have no default route. There is nothing to choose when
	// the host has just one address.
	found := slices.DeleteFunc(h.reachable(), func(a hostaddr.Addr) bool { return !a.IP().Is4() })
	switch len(found) {
	case 0:
		return netip.Addr{}, 0, errors.New("find this node's address: no interface has one; give one an address, or " +
			"set `advertise` in the node block")
	case 1:
		return found[0].IP(), found[0].Link, nil
	}
	return netip.Addr{}, 0, fmt.Errorf("find this node's address: there is no default route and %s and %s to choose "+
		"from; set `advertise` in the node block", found[0].IP(), found[1].IP())
}

// IsLocal reports whether the routing table delivers an address on this host,
// and by which device.
func IsLocal(a netip.Addr) (local bool, dev string, err error) {
	routes, err := netlink.RouteGet(net.IP(a.AsSlice()))
	if err != nil {
		return false, "", fmt.Errorf("look up route to %s: %w", a, err)
	}
	if len(routes) == 0 {
		return false, "", nil
	}
	if l, err := netlink.LinkByIndex(routes[0].LinkIndex); err == nil {
		dev = l.Attrs().Name
	}
	return routes[0].Type == unix.RTN_LOCAL, dev, nil
}
