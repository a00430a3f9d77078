package overlay

import (
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"

	"nodenet/internal/base/hostaddr"
	"nodenet/internal/base/rtnl"
	"nodenet/overlay/link"
	"nodenet/spec"
)

// TakeOver prepares a bridge that another program made for a network, if it is one that the
// reference CNI plugin left: its only IPv4 address is the network's gateway, if it has
// any, and its ports lead to containers. It returns the bridge's MAC, which the
// containers know. A bridge that has lost its MAC with its last port is deleted, and the
// network gets a new one. Empty: there is no such bridge. One with a network card or other addresses belongs
// to the host.
func (o *Overlay) TakeOver(bridge string, gateway netip.Addr) (mac string) {
	k, err := o.netlink()
	if err != nil {
		return ""
	}
	br, err := k.h.LinkByName(bridge)
	if err != nil || br.Type() != link.BridgeType || link.IsOurs(br) {
		return ""
	}
	addrs, err := hostaddr.Read(k.h, br, netlink.FAMILY_V4)
	if err != nil || slices.ContainsFunc(addrs, func(a hostaddr.Addr) bool { return a.IP() != gateway }) {
		return ""
	}
	links, err := rtnl.Dump(k.h.LinkList)
	if err != nil {
		return ""
	}
	ports := slices.DeleteFunc(links, func(l netlink.Link) bool { return l.Attrs().MasterIndex != br.Attrs().Index })
	switch mac = br.Attrs().HardwareAddr.String(); {
	case len(ports) == 0 && (mac == "" || mac == "00:00:00:00:00:00"):
		_ = k.h.LinkDel(br) // if it stays, the error of the attachment names it
		return ""
	case slices.ContainsFunc(ports, func(l netlink.Link) bool { return l.Type() != "veth" }):
		return ""
	}
	for _, p := range ports { // no record says what these may send
		if err := k.h.LinkSetGroup(p, spec.TrustedGroup); err != nil {
			return ""
		}
	}
	// A bridge takes the lowest MAC of its ports unless somebody has set one.
	if err := k.h.LinkSetHardwareAddr(br, br.Attrs().HardwareAddr); err != nil {
		return ""
	}
	// Seen last with fewer ports and another MAC, the bridge would count as the host's.
	if o.changedHost != nil {
		o.changedHost()
	}
	return mac
}
