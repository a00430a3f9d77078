package overlay

import (
	"fmt"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"nodenet/internal/base/hostaddr"
	"nodenet/internal/base/rtnl"
	"nodenet/overlay/host"
	"nodenet/overlay/link"
)

// Forwarding is one switch for the whole host, and other programs depend on it. Docker turns it on once, at its
// start, and protects its containers only if it was off until then. So it matters who has turned it on, and who
// else needs it.

// Forwarding says why the host forwards packets of one IP version.
type Forwarding struct {
	TurnedOn   bool // by nodenet, in this boot
	Configured bool // the host's own settings ask for it
}

// ForwardingOf reads the record in a state directory, and the host's settings.
func ForwardingOf(stateDir string) (v4, v6 Forwarding, _ error) {
	changes, err := sysctlsIn(stateDir).current()
	of := func(path string) Forwarding {
		return Forwarding{TurnedOn: changes[path].Set == "1", Configured: host.Configured(path) == "1"}
	}
	return of(host.Forwarding4), of(host.Forwarding6), err
}

// cardTypes lead to the host's own networks, not to guests or a VPN.
var cardTypes = []string{"device", "bond", "team", "vlan", "macvlan", "ipvlan", "ipoib", "dummy", "vrf"}

// userOf names something of the host that needs a sysctl to stay as nodenet has set it; empty: nothing does.
// Forwarding is needed by a bridge or a tunnel that has an address and not the default route, such as
// those of Docker, Podman, libvirt and WireGuard, unless it was there while forwarding was off.
func (c *cleaner) userOf(path string, changes map[string]sysctlChange, links []netlink.Link) (string, error) {
	family := netlink.FAMILY_V4
	switch {
	case path == host.Forwarding6, strings.HasSuffix(path, "/accept_ra"): // a host that forwards needs the value 2
		path, family = host.Forwarding6, netlink.FAMILY_V6
	case path != host.Forwarding4:
		return "", nil
	}
	var value string
	if err := c.k.thread.Do(func() error { value = host.Configured(path); return nil }); err != nil {
		return "", err
	}
	if value == "1" {
		return "the host's own settings", nil
	}
	addrs, err := hostaddr.Read(c.k.h, nil, family)
	if err != nil {
		return "", fmt.Errorf("list addresses: %w", err)
	}
	routes, err := rtnl.Dump(func() ([]netlink.Route, error) { return c.k.h.RouteList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return "", fmt.Errorf("list routes: %w", err)
	}
	for _, l := range links {
		index := l.Attrs().Index
		addressed := slices.ContainsFunc(addrs, func(a hostaddr.Addr) bool {
			// A veth with a subnet is the card of a host that is a container itself.
			return a.Link == index && a.IP().IsGlobalUnicast() && (l.Type() != "veth" || a.Prefix.IsSingleIP())
		})
		uplink := slices.ContainsFunc(routes, func(r netlink.Route) bool {
			return r.LinkIndex == index && (r.Dst == nil || r.Dst.IP.IsUnspecified())
		})
		if addressed && !uplink && !link.IsOurs(l) && !slices.Contains(cardTypes, l.Type()) &&
			!slices.Contains(changes[path].Without, l.Attrs().Name) {
			return l.Attrs().Name, nil
		}
	}
	return "", nil
}
