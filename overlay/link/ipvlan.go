package link

import (
	"github.com/vishvananda/netlink"

	"nodenet/spec"
)

// IPvlan is the kind of a link that shares the MAC of the network card below it and has
// addresses of its own.
type IPvlan struct {
	Mode string // as iproute2 names it
}

// IPvlanL3 is the mode in which the host routes what links send, and its firewall sees both directions.
const IPvlanL3 = "l3s"

var ipvlanModes = map[string]netlink.IPVlanMode{"l2": netlink.IPVLAN_MODE_L2, "l3": netlink.IPVLAN_MODE_L3,
	IPvlanL3: netlink.IPVLAN_MODE_L3S}

func (IPvlan) Type() string   { return spec.LinkIPvlan }
func (v IPvlan) Args() string { return "mode " + v.Mode }

func (v IPvlan) Make(a netlink.LinkAttrs) netlink.Link {
	return &netlink.IPVlan{LinkAttrs: a, Mode: ipvlanModes[v.Mode]}
}

func (IPvlan) read(l netlink.Link) Kind {
	v, ok := l.(*netlink.IPVlan)
	if !ok {
		return IPvlan{}
	}
	return IPvlan{Mode: nameOf(ipvlanModes, v.Mode)}
}

func (IPvlan) declare(l *spec.Link) Kind { return IPvlan{Mode: l.Mode} }
