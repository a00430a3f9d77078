package overlay

import (
	"fmt"

	"github.com/vishvananda/netlink"

	"nodenet/internal/state"
	"nodenet/spec"
)

// VLAN is the kind of a link that takes the frames with one tag from the link below it,
// without their tag.
type VLAN struct{ ID int }

func (VLAN) Type() string   { return spec.LinkVLAN }
func (v VLAN) args() string { return fmt.Sprintf("id %d", v.ID) }

func (v VLAN) make(a netlink.LinkAttrs) netlink.Link {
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

// inVLAN plans a bridge that separates VLANs, and returns the link on it by which this node is in that of the
// network; none: the network has no gateway. Networks with other VLANs may have the same bridge.
func (d *deriver) inVLAN(n *state.NetworkView, bridge Link) Link {
	if _, shared := d.p.link(bridge.Name); !shared {
		d.p.Links = append(d.p.Links, bridge)
		d.bridgeSysctls(bridge, !n.HasIPv6())
	}
	l := bridge
	if l.Name = n.Device(); l.Name == bridge.Name {
		return Link{}
	}
	d.p.Members = append(d.p.Members, Member{bridge.Name, true, spec.VLANs{First: n.VLAN, Last: n.VLAN}})
	l.Parent, l.Kind = bridge.Name, VLAN{ID: n.VLAN}
	return l
}
