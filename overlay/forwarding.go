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
	Configured bool // the host's own settings ask for it, or another program has since
}

// ForwardingOf reads the record in a state directory, and the host's settings.
func ForwardingOf(stateDir string) (v4, v6 Forwarding, _ error) {
	changes, err := sysctlsIn(stateDir).current()
	return forwardingBy(host.Forwarding4, changes), forwardingBy(host.Forwarding6, changes), err
}

// forwardingBy is ForwardingOf for one of the host's switches, and the changes of this boot.
func forwardingBy(path string, changes map[string]sysctlChange) Forwarding {
	turnedOn := changes[path].Set == "1"
	shared := changes[path].Kept != "" || path == host.Forwarding4 && !turnedOn && changes[host.DefaultForwarding4].Set == "1"
	if shared && setByOthers(path) {
		return Forwarding{Configured: true}
	}
	return Forwarding{TurnedOn: turnedOn || shared, Configured: host.Configured(path) == "1"}
}

// cardTypes lead to the host's own networks, not to guests or a VPN.
var cardTypes = []string{"device", "bond", "team", "vlan", "macvlan", "ipvlan", "ipoib", "dummy", "vrf"}

// userOf names something of the host that needs a sysctl to stay as nodenet has set it; empty: nothing does.
// Forwarding is needed by a bridge or a tunnel that has an address and not the default route, such as
// those of Docker, Podman, libvirt and WireGuard, unless it was there while forwarding was off.
func (c *cleaner) userOf(path string, changes map[string]sysctlChange, links []netlink.Link) (string, error) {
	family := netlink.FAMILY_V4
	shared := path == host.DefaultForwarding4
	switch {
	case shared:
		path = host.Forwarding4
	case path == host.Forwarding6, strings.HasSuffix(path, "/accept_ra"): // a host that forwards needs the value 2
		path, family = host.Forwarding6, netlink.FAMILY_V6
	case path != host.Forwarding4:
		return "", nil
	}
	var why Forwarding
	if err := c.k.thread.Do(func() error { why = forwardingBy(path, changes); return nil }); err != nil {
		return "", err
	}
	if why.Configured {
		return "the host's own settings", nil
	}
	if shared && changes[path].Set == "" {
		return "", nil // a program that needs it would have set ip_forward
	}
	uses, err := c.uses.load()
	if err != nil {
		return "", err
	}
	without := slices.Concat(changes[path].Without, uses[path].Without)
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
			!slices.Contains(without, l.Attrs().Name) {
			return l.Attrs().Name, nil
		}
	}
	return "", nil
}
