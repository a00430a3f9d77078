package link

import (
	"net"

	"github.com/vishvananda/netlink"
)

// Veth is the kind of an attachment's pair of devices: the link is the host's
// end, and the fields are the other end. The kernel does not show them there.
type Veth struct {
	Peer  string // name
	MAC   string // empty: the kernel's choice
	MTU   int    // bytes; 0: the kernel's choice
	Netns int    // file descriptor; 0: that of the host's end
}

func (Veth) Type() string           { return "veth" }
func (v Veth) Args() string         { return "peer name " + v.Peer }
func (Veth) read(netlink.Link) Kind { return Veth{} }

func (v Veth) Make(a netlink.LinkAttrs) netlink.Link {
	l := netlink.NewVeth(a)
	l.PeerName, l.PeerMTU = v.Peer, uint32(v.MTU)
	if m, err := net.ParseMAC(v.MAC); err == nil {
		l.PeerHardwareAddr = m
	}
	if v.Netns > 0 {
		l.PeerNamespace = netlink.NsFd(v.Netns)
	}
	return l
}
