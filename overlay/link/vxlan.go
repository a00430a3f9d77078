package link

import (
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"

	"nodenet/internal/base/rtnl"
)

// VXLAN is the kind of a network's tunnel device. Without learning and flooding it knows the
// other nodes only; see ../segment.go for the rest.
type VXLAN struct {
	VNI      uint32
	Port     uint16     // UDP
	Local    netip.Addr // zero: IPv4, and that of the route
	Learning bool       // it is a port of an Ethernet segment's bridge
	TTL      int        // 0: the kernel's choice
	// Group gets broadcasts, by the device Lower. Zero: entries say who gets them.
	Group netip.Addr
	Lower string
}

func (VXLAN) Type() string { return "vxlan" }

func (v VXLAN) Args() string {
	learning := "nolearning"
	if v.Learning {
		learning = "learning"
	}
	local := "any"
	if v.Local.IsValid() {
		local = v.Local.String()
	}
	s := fmt.Sprintf("%s local %s %s", v.claim(), local, learning)
	if v.Group.IsValid() {
		s += fmt.Sprintf(" group %s dev %s", v.Group, v.Lower)
	}
	if v.TTL != 0 {
		s += fmt.Sprintf(" ttl %d", v.TTL)
	}
	return s
}

// reachable reports whether a device can become v. It can take another IPv4 source address.
func (v VXLAN) reachable(have Kind) bool {
	h, ok := have.(VXLAN)
	if !h.Local.Is6() && !v.Local.Is6() {
		h.Local = v.Local
	}
	return ok && h == v
}

func (v VXLAN) claim() string { return fmt.Sprintf("id %d dstport %d", v.VNI, v.Port) }

// Below returns the device whose index Make finds as the link's parent.
func (v VXLAN) Below() string { return v.Lower }

func (v VXLAN) On(l netlink.Link, names map[int]string) Kind {
	if x, ok := l.(*netlink.Vxlan); ok {
		v.Lower = names[x.VtepDevIndex]
	}
	return v
}

func (v VXLAN) Make(a netlink.LinkAttrs) netlink.Link {
	l := &netlink.Vxlan{LinkAttrs: a, VxlanId: int(v.VNI), SrcAddr: v.Local.AsSlice(), Port: int(v.Port),
		Learning: v.Learning, UDPCSum: v.Local.Is6(), TTL: v.TTL, Group: v.Group.AsSlice(), VtepDevIndex: a.ParentIndex}
	l.ParentIndex = 0
	return l
}

func (VXLAN) read(l netlink.Link) Kind {
	x, ok := l.(*netlink.Vxlan)
	if !ok {
		return VXLAN{}
	}
	v := VXLAN{VNI: uint32(x.VxlanId), Port: uint16(x.Port), Local: rtnl.AddrOf(x.SrcAddr), Learning: x.Learning, TTL: x.TTL}
	if g := rtnl.AddrOf(x.Group); g.IsValid() && !g.IsUnspecified() {
		v.Group = g
	}
	return v
}
