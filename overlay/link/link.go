// Package link describes network devices: their kinds, how two of them differ, the ip command that makes one,
// and their netlink form. A kind is one file and one row in kinds.
package link

import (
	"fmt"
	"net"
	"net/netip"
	"strings"

	"github.com/vishvananda/netlink"

	"nodenet/spec"
)

// Link is a network device, planned or observed. In a plan and in a change, a zero
// field leaves the kernel's value as it is.
type Link struct {
	Name    string
	Network string // that it belongs to; the alias names it
	Kind    Kind
	Parent  string // link that it is stacked on; empty: none
	Master  string // bridge that it is a port of
	Hairpin bool   // a port whose frames may return through it
	// Isolated is a port that exchanges no frames with others like it.
	Isolated bool
	MAC      string         // given in the create request, so that udev leaves it alone
	MTU      int            // bytes
	Addrs    []netip.Prefix // without link-local ones
	Shared   bool           // others may give it addresses too
	Up       bool

	Index int  // in the kernel
	Ours  bool // it carries our alias
}

// Kind has the attributes that only links of one kind have. Its values are
// compared with ==. A new kind takes a file with a type like this, and a row in
// kinds.
type Kind interface {
	Type() string                        // the kernel's name of the kind, and of its module
	Args() string                        // that follow the type in an ip command
	Make(netlink.LinkAttrs) netlink.Link // the link to create
	read(netlink.Link) Kind              // the attributes of an existing link
}

// Changeable is a Kind that an existing link of its type can take on. Links of
// other kinds are deleted and made again.
type Changeable interface {
	Change(*netlink.Handle, netlink.Link) error
}

// Stacked is a Kind that refers to the device below it by an attribute of its own, and not
// as the link's parent.
type Stacked interface {
	Below() string                                // empty: none
	On(l netlink.Link, names map[int]string) Kind // the same with that device's name, for an existing link
}

// exclusive is a Kind with an attribute that must be unique on the host.
type exclusive interface {
	claim() string
}

// declarable is a Kind that a Nodefile can declare.
type declarable interface {
	declare(*spec.Link) Kind
}

// Role is the purpose of a kind of link.
type Role int

// The roles.
const (
	Plain   Role = iota
	Tunnel       // it leads to other nodes, with a neighbour and an FDB entry for each
	Port         // it is the host's end of an attachment: not the plan's, but kept on the network's bridge
	Guest        // see overlay.Guest; no link of ours has this role
	Carrier      // it encrypts, and is there only while the cluster does
	Wanted       // only where the Nodefile or an attachment asks for one
)

// kinds are all kinds of links that nodenet makes, with attributes that
// Probe can try, unless they are wanted ones. Links are made in this order.
var kinds = []struct {
	Kind
	role Role
}{
	{WireGuard{}, Carrier},
	{TUN{}, Carrier},
	{Bridge{}, Plain},
	{VXLAN{VNI: 1, Port: 4789, Local: netip.AddrFrom4([4]byte{127, 0, 0, 1})}, Tunnel},
	{Veth{Peer: "peer"}, Port},
	{Tap{}, Port},
	{Dummy{}, Wanted},
	{Bond{}, Wanted},
	{VLAN{}, Wanted},
	{Macvlan{}, Wanted},
	{IPvlan{}, Wanted},
}

// Other is the kind of links that nodenet never makes.
type Other string

func (k Other) Type() string                      { return string(k) }
func (Other) Args() string                        { return "" }
func (Other) Make(netlink.LinkAttrs) netlink.Link { return nil }
func (k Other) read(netlink.Link) Kind            { return k }

// Order is the place of a type of link in the order in which links are made; -1: nodenet makes none.
func Order(typ string) int {
	for i, k := range kinds {
		if k.Type() == typ {
			return i
		}
	}
	return -1
}

// Declare returns the kind of a link of the Nodefile; false: this version cannot make it.
func Declare(l *spec.Link) (Kind, bool) {
	if i := Order(l.Kind); i >= 0 {
		if k, ok := kinds[i].Kind.(declarable); ok {
			return k.declare(l), true
		}
	}
	return nil, false
}

// KindOf returns the kind of an existing link.
func KindOf(l netlink.Link) Kind {
	if i := Order(typeOf(l)); i >= 0 {
		return kinds[i].read(l)
	}
	return Other(l.Type())
}

// RoleOf returns the purpose of a type of link.
func RoleOf(typ string) Role {
	if i := Order(typ); i >= 0 {
		return kinds[i].role
	}
	return Plain
}

// RoleOfLink returns the purpose of an existing link.
func RoleOfLink(l netlink.Link) Role { return RoleOf(typeOf(l)) }

// Role returns the purpose of the link.
func (l Link) Role() Role { return RoleOf(l.Kind.Type()) }

// Claim returns what no other link of the host may have too; empty: nothing.
func (l Link) Claim() string {
	if e, ok := l.Kind.(exclusive); ok {
		return l.Kind.Type() + " " + e.claim()
	}
	return ""
}

// Reachable reports whether changes can make have, a link of ours, into l.
func (l Link) Reachable(have Link) bool {
	if l.Kind.Type() != have.Kind.Type() || l.Parent != "" && l.Parent != have.Parent {
		return false
	}
	if v, ok := l.Kind.(VXLAN); ok {
		return v.reachable(have.Kind)
	}
	_, ok := l.Kind.(Changeable)
	return ok || l.Kind == have.Kind
}

// Change returns the fields of l, other than addresses, in which have differs.
func (l Link) Change(have Link) Link {
	c := Link{Name: l.Name, Hairpin: l.Hairpin && !have.Hairpin, Isolated: l.Isolated && !have.Isolated, Up: l.Up && !have.Up}
	if l.Kind != have.Kind {
		c.Kind = l.Kind
	}
	if l.Network != have.Network {
		c.Network = l.Network
	}
	if l.Master != have.Master {
		c.Master = l.Master
	}
	if l.MAC != have.MAC {
		c.MAC = l.MAC
	}
	if l.MTU != have.MTU {
		c.MTU = l.MTU
	}
	return c
}

// Add is the command that makes the link, before it is set up.
func (l Link) Add() string {
	l.Up, l.Master, l.Hairpin = false, "", false
	if l.Parent != "" {
		return "ip link add link " + l.Parent + " name " + l.Name + l.Args()
	}
	return "ip link add " + l.Name + l.Args()
}

// Args are the attributes as iproute2 writes them, with a space before each.
func (l Link) Args() string {
	var b strings.Builder
	if l.MAC != "" {
		b.WriteString(" address " + l.MAC)
	}
	if l.MTU != 0 {
		fmt.Fprintf(&b, " mtu %d", l.MTU)
	}
	if l.Network != "" {
		b.WriteString(" alias " + AliasPrefix + l.Network)
	}
	if l.Master != "" {
		b.WriteString(" master " + l.Master)
	}
	if l.Up {
		b.WriteString(" up")
	}
	if l.Kind != nil {
		b.WriteString(strings.TrimRight(" type "+l.Kind.Type()+" "+l.Kind.Args(), " "))
	}
	if l.Hairpin || l.Isolated {
		b.WriteString(" type bridge_slave")
	}
	if l.Hairpin {
		b.WriteString(" hairpin on")
	}
	if l.Isolated {
		b.WriteString(" isolated on")
	}
	return b.String()
}

// Addr6 returns the link's first IPv6 address; invalid: it has none.
func (l Link) Addr6() netip.Addr {
	for _, a := range l.Addrs {
		if a.Addr().Is6() {
			return a.Addr()
		}
	}
	return netip.Addr{}
}

// Mapped reports whether the MACs behind a link of ours are the plan's.
func (l Link) Mapped() bool { return l.Role() == Tunnel || l.Role() == Wanted && !l.Declared() }

// Of describes an existing link, without its addresses and without what refers to other links.
func Of(l netlink.Link) Link {
	a := l.Attrs()
	o := Link{Name: a.Name, Index: a.Index, Kind: KindOf(l), MAC: a.HardwareAddr.String(), MTU: a.MTU,
		Up: a.Flags&net.FlagUp != 0}
	o.Network, o.Ours = strings.CutPrefix(a.Alias, AliasPrefix)
	if !o.Ours {
		o.Network = ""
	}
	return o
}
