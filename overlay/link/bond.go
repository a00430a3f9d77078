package link

import (
	"github.com/vishvananda/netlink"

	"nodenet/spec"
)

// Bond is the kind of a link that has several network cards as its ports, and goes on
// when one of them loses its cable.
type Bond struct {
	Mode string // as iproute2 names it
}

// miimon is how often a bond looks at the carrier of its ports, in ms.
const miimon = 100

func (Bond) Type() string   { return spec.LinkBond }
func (b Bond) Args() string { return "mode " + b.Mode + " miimon 100" }

func (b Bond) Make(a netlink.LinkAttrs) netlink.Link {
	l := netlink.NewLinkBond(a)
	l.Mode, l.Miimon = netlink.StringToBondMode(b.Mode), miimon
	if l.Mode == netlink.BOND_MODE_802_3AD || l.Mode == netlink.BOND_MODE_BALANCE_XOR {
		l.XmitHashPolicy = netlink.BOND_XMIT_HASH_POLICY_LAYER2_3 // by MAC alone everything to the router takes one port
	}
	return l
}

func (Bond) read(l netlink.Link) Kind {
	b, ok := l.(*netlink.Bond)
	if !ok {
		return Bond{}
	}
	return Bond{Mode: b.Mode.String()}
}

func (Bond) declare(l *spec.Link) Kind { return Bond{Mode: l.Mode} }
