package space

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// dhcpConflicts names the other DHCP servers of a LAN whose settings give a machine another answer than this node's.
// Each goes on with its own. Nodes with the same differences share a conflict.
func dhcpConflicts(sn *state.Snapshot, v *state.View) (out []state.Conflict) {
	for i := range v.Networks {
		own := &v.Networks[i].Network
		if !own.DHCP || !own.OnLAN() {
			continue
		}
		reserved := reservations(sn, v.Self, own.Name)
		nodes := map[string][]string{} // by their differences
		for rec, n := range state.All[spec.Network](sn) {
			peer := v.NodeByID(rec.ID.Owner)
			if n.Name != own.Name || peer == nil || peer.Self || !peer.ServesDHCP(n.Name) ||
				n.OfCluster() && own.OfCluster() {
				continue
			}
			diff := append(dhcpDiff(own, n), contradictions(reserved, reservations(sn, peer.ID, n.Name))...)
			if len(diff) > 0 {
				text := strings.Join(diff, "; ") + ": machines get different responses, make the Nodefiles agree"
				nodes[text] = append(nodes[text], peer.Name)
			}
		}
		for _, text := range slices.Sorted(maps.Keys(nodes)) {
			slices.Sort(nodes[text])
			out = append(out, state.Conflict{What: "dhcp of network " + own.Name, Winner: "this node's definition",
				Loser: word.List(nodes[text], 10), Detail: text})
		}
	}
	return out
}

// dhcpDiff describes each directive of the dhcp block in which two networks differ.
func dhcpDiff(here, there *spec.Network) (diff []string) {
	a, b := canonical(*here), canonical(*there)
	block := slices.IndexFunc(spec.NetworkSettings, func(s spec.Setting[spec.Network]) bool { return s.Name == "dhcp" })
	for _, s := range spec.NetworkSettings[block].Block {
		x, y := arguments(s.Lines(a)), arguments(s.Lines(b))
		onlyX, onlyY := without(x, y), without(y, x)
		switch {
		case len(onlyX)+len(onlyY) > 0:
			diff = append(diff, difference(s.Name, onlyX, onlyY))
		case !slices.Equal(x, y):
			diff = append(diff, s.Name+" in another order")
		}
	}
	return diff
}

// canonical returns a network with its defaults, and without the differences that no machine can notice. Order matters
// only among the lines of classes for the same option or firmware.
func canonical(n spec.Network) *spec.Network {
	n.Reserved = nil
	n.Complete()
	n.Relays = slices.SortedFunc(slices.Values(n.Relays), netip.Addr.Compare)
	classless := func(class string) int { return 1 - min(len(class), 1) }
	n.Options = slices.SortedStableFunc(slices.Values(n.Options), func(a, b spec.DHCPOption) int {
		return cmp.Or(cmp.Compare(a.Code, b.Code), classless(a.Class)-classless(b.Class))
	})
	n.Boot = slices.SortedStableFunc(slices.Values(n.Boot), func(a, b spec.DHCPBoot) int {
		return cmp.Or(cmp.Compare(a.Firmware, b.Firmware), classless(a.Class)-classless(b.Class))
	})
	n.Classes = slices.DeleteFunc(slices.Clone(n.Classes), func(c spec.DHCPClass) bool {
		return !slices.ContainsFunc(n.Options, func(o spec.DHCPOption) bool { return o.Class == c.Name }) &&
			!slices.ContainsFunc(n.Boot, func(b spec.DHCPBoot) bool { return b.Class == c.Name })
	})
	slices.SortFunc(n.Classes, func(a, b spec.DHCPClass) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.By, b.By), cmp.Compare(a.Prefix, b.Prefix))
	})
	n.Classes = slices.Compact(n.Classes)
	return &n
}

func arguments(lines []spec.Directive) (out []string) {
	for _, l := range lines {
		out = append(out, cmp.Or(strings.Join(l.Args, " "), "on"))
	}
	return out
}

func without(list, others []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(s string) bool { return slices.Contains(others, s) })
}

func difference(directive string, here, there []string) string {
	return fmt.Sprintf("%s %s here, %s there", directive, cmp.Or(word.List(here, 3), "none"),
		cmp.Or(word.List(there, 3), "none"))
}

// reservations returns those of a node's Nodefile.
func reservations(sn *state.Snapshot, node state.NodeID, network string) map[spec.Reservation]bool {
	set := map[spec.Reservation]bool{}
	for r := range state.Of[spec.Reservation](sn, node) {
		if r.Network == network {
			set[*r] = true
		}
	}
	return set
}

// contradictions describes reservations that disagree about an address or a machine. One that only one node has is no
// difference, because all servers honour it.
func contradictions(here, there map[spec.Reservation]bool) []string {
	clashing := func(of, with map[spec.Reservation]bool) (lines []string) {
		addrs, machines := map[netip.Addr]bool{}, map[string]bool{}
		for r := range with {
			if !of[r] {
				addrs[r.Addr], machines[r.Machine()] = true, true
			}
		}
		for r := range of {
			if !with[r] && (addrs[r.Addr] || machines[r.Machine()]) {
				lines = append(lines, strings.Join(r.Args(), " "))
			}
		}
		slices.Sort(lines)
		return lines
	}
	if lines := clashing(here, there); len(lines) > 0 {
		return []string{difference("reserve", lines, clashing(there, here))}
	}
	return nil
}
