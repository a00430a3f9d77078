package link

import (
	"maps"
	"slices"

	"github.com/vishvananda/netlink"

	"nodenet/spec"
)

// Macvlan is the kind of a link with a MAC of its own on a network card.
type Macvlan struct {
	Mode string // as iproute2 names it
}

var macvlanModes = map[string]netlink.MacvlanMode{"bridge": netlink.MACVLAN_MODE_BRIDGE,
	"private": netlink.MACVLAN_MODE_PRIVATE, "vepa": netlink.MACVLAN_MODE_VEPA}

func (Macvlan) Type() string   { return spec.LinkMacvlan }
func (m Macvlan) Args() string { return "mode " + m.Mode }

func (m Macvlan) Make(a netlink.LinkAttrs) netlink.Link {
	return &netlink.Macvlan{LinkAttrs: a, Mode: macvlanModes[m.Mode]}
}

func (Macvlan) read(l netlink.Link) Kind {
	m, ok := l.(*netlink.Macvlan)
	if !ok {
		return Macvlan{}
	}
	return Macvlan{Mode: nameOf(macvlanModes, m.Mode)}
}

func (Macvlan) declare(l *spec.Link) Kind { return Macvlan{Mode: l.Mode} }

// nameOf is the reverse of a table of modes; empty: the mode is none of them.
func nameOf[M comparable](modes map[string]M, m M) string {
	for _, name := range slices.Sorted(maps.Keys(modes)) {
		if modes[name] == m {
			return name
		}
	}
	return ""
}
