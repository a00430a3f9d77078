package link

import (
	"fmt"

	"github.com/vishvananda/netlink"

	"nodenet/spec"
)

// VLAN is the kind of a link that takes the frames with one tag from the link below it,
// without their tag.
type VLAN struct{ ID int }

func (VLAN) Type() string   { return spec.LinkVLAN }
func (v VLAN) Args() string { return fmt.Sprintf("id %d", v.ID) }

func (v VLAN) Make(a netlink.LinkAttrs) netlink.Link {
	return &netlink.Vlan{LinkAttrs: a, VlanId: v.ID, VlanProtocol: netlink.VLAN_PROTOCOL_8021Q}
}

func (VLAN) read(l netlink.Link) Kind {
	v, ok := l.(*netlink.Vlan)
	if !ok {
		return VLAN{}
	}
	return VLAN{ID: v.VlanId}
}

func (VLAN) declare(l *spec.Link) Kind { return VLAN{ID: l.VLAN} }
