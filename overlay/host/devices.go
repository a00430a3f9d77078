package host

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
	"nodenet/overlay/link"
)

// Device is what a network on a LAN needs to know about a link of the host.
type Device struct {
	MAC   string
	MTU   int
	Addrs []netip.Prefix
	// Bridge says that it is one, and Filters that it separates VLANs.
	Bridge, Filters bool
	// Physical is set for the NICs of the machine, and for bonds and VLANs of them.
	Physical bool
	// Silent names a port of a bridge that leads to no workload of ours, if all of these have lost
	// their carrier, or a bridge that is down.
	Silent string
	OVS    OVSRole
}

// devices describes all links, nodenet's own among them.
func (h *listing) devices() map[string]Device {
	out, ports := map[string]Device{}, map[int][]netlink.Link{}
	ovs := ovsRoles(h.links, capturedLinks)
	for _, l := range h.links {
		a := l.Attrs()
		br, isBridge := link.KindOf(l).(link.Bridge)
		out[a.Name] = Device{MAC: a.HardwareAddr.String(), MTU: a.MTU, Bridge: isBridge, Filters: br.Filters,
			Physical: slices.Contains([]string{"device", "bond", "team", "vlan"}, l.Type()), OVS: ovs[a.Index]}
		if link.IsOurs(l) && link.RoleOf(l.Type()) == link.Port || l.Type() == "tuntap" && ovs[a.Index] != OVSInternal {
			continue
		}
		ports[a.MasterIndex] = append(ports[a.MasterIndex], l)
	}
	for _, l := range h.links {
		a := l.Attrs()
		d := out[a.Name]
		for _, x := range h.addrs {
			if x.Link == a.Index {
				d.Addrs = append(d.Addrs, x.Prefix)
			}
		}
		up := func(l netlink.Link) bool { return l.Attrs().RawFlags&unix.IFF_LOWER_UP != 0 }
		if l.Type() == link.BridgeType && a.RawFlags&unix.IFF_UP == 0 {
			d.Silent = a.Name
		} else if p := ports[a.Index]; len(p) > 0 && !slices.ContainsFunc(p, up) {
			d.Silent = slices.MinFunc(p, func(a, b netlink.Link) int { return a.Attrs().Index - b.Attrs().Index }).Attrs().Name
		}
		out[a.Name] = d
	}
	return out
}

// foreignLinks returns the links without our alias by name, with the MAC if it
// is a bridge.
func foreignLinks(links []netlink.Link) map[string]string {
	out := map[string]string{}
	for _, l := range links {
		a := l.Attrs()
		switch {
		case link.IsOurs(l):
		case l.Type() == link.BridgeType:
			out[a.Name] = a.HardwareAddr.String()
		default:
			out[a.Name] = ""
		}
	}
	return out
}

// ForeignLinks lists the links that nodenet did not make, by name, in the
// network namespace of the calling thread.
func ForeignLinks() (map[string]string, error) {
	links, err := rtnl.Dump(netlink.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list links: %w", err)
	}
	return foreignLinks(links), nil
}
