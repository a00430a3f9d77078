// Package lines tests bulk transfers between a public node and homes whose internet lines are narrow.
//
//	node1 ── site1 ── router ─┬─ line ── site2 ── node2, phone2
//	                          └─ line ── site3 ── node3, phone3
//
// test/e2e/encrypted runs it with WireGuard in user space, and test/systems/vm with the kernel's module.
package lines

import (
	"flag"
	"fmt"
	"testing"
)

var whole = flag.Bool("all-lines", false, "test the whole table of narrow lines instead of a part")

// Line is a home's connection to the internet.
type Line struct {
	MTU           int
	IPv6          bool // WireGuard's packets take IPv6
	DropICMP      bool // the routers at both ends report no MTU
	DropFragments bool
	Relayed       bool // no UDP passes
}

func (l Line) String() string {
	s := fmt.Sprint("MTU ", l.MTU)
	for _, x := range []struct {
		set  bool
		text string
	}{{l.IPv6, "IPv6"}, {l.DropICMP, "no ICMP"}, {l.DropFragments, "no fragments"}, {l.Relayed, "no UDP"}} {
		if x.set {
			s += ", " + x.text
		}
	}
	return s
}

// WireGuard is a kind of WireGuard, as `ip -d link` names it.
type WireGuard string

// The kinds.
const (
	Kernel    WireGuard = "wireguard"
	Userspace WireGuard = "tun"
)

// fullSize is the MTU of the WireGuard device in a lab.
const fullSize = 1420

// pathMTU returns the largest packet that nodes should send into WireGuard, and whether routers then fragment it.
func (l Line) pathMTU() (mtu int, fragmented bool) {
	room := l.MTU - 60
	if l.IPv6 {
		room -= 20
	}
	switch {
	case room >= fullSize || l.Relayed:
		return fullSize, false
	case !l.IPv6 && l.DropICMP && !l.DropFragments: // nothing shows the limit
		return fullSize, true
	}
	return room / 16 * 16, false // WireGuard pads
}

// Test tests some lines in one lab, or with -all-lines the whole table.
func Test(t *testing.T, kind WireGuard, part ...Line) {
	if !*whole {
		run(t, kind, part)
		return
	}
	// The least of IPv6, mobile networks, tunnels, DS-Lite with and without PPPoE, 6in4, PPPoE and Ethernet.
	for _, mtu := range []int{1280, 1358, 1400, 1452, 1460, 1480, 1492, 1500} {
		for _, version := range []int{4, 6} {
			var all []Line
			for i := range 4 {
				all = append(all, Line{MTU: mtu, IPv6: version == 6, DropICMP: i&1 != 0, DropFragments: i&2 != 0})
			}
			if version == 4 {
				all = append(all, Line{MTU: mtu, DropICMP: true, DropFragments: true, Relayed: true})
			}
			t.Run(fmt.Sprintf("%d-IPv%d", mtu, version), func(t *testing.T) {
				if kind == Userspace {
					run(t, kind, all)
					return
				}
				for _, l := range all { // the emulated processor is too slow for more than two nodes
					t.Run(l.String(), func(t *testing.T) { run(t, kind, []Line{l}) })
				}
			})
		}
	}
}
