package lb

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"nodenet/lb/nft"
)

// overlaps finds the ranges of ports that cannot be programmed because another
// one, of the first service by name, has some of their ports on the same
// address: intervals of a map must be disjoint. There is a warning for each.
func overlaps(ranges []*Frontend) (lost map[*Frontend]bool, warnings []string) {
	list := slices.Clone(ranges)
	slices.SortFunc(list, func(a, b *Frontend) int {
		return cmp.Or(a.VIP.Compare(b.VIP), cmp.Compare(a.Proto, b.Proto), strings.Compare(a.Name, b.Name),
			cmp.Compare(a.Port, b.Port))
	})
	lost = make(map[*Frontend]bool)
	first := 0 // of the same address and protocol
	for i, s := range list {
		if list[first].VIP != s.VIP || list[first].Proto != s.Proto {
			first = i
		}
		for _, o := range list[first:i] {
			if !lost[o] && o.Port <= s.Last && s.Port <= o.Last {
				lost[s] = true
				warnings = append(warnings, fmt.Sprintf("ports %d-%d/%s of service %s on %s overlap ports %d-%d of "+
					"service %s",
					s.Port, s.Last, nft.ProtoName(s.Proto), s.Name, s.VIP, o.Port, o.Last, o.Name))
				break
			}
		}
	}
	return lost, warnings
}

// rangeKey is what ranges that may overlap share.
func (s *Frontend) rangeKey() Target { return Target{Addr: s.VIP, Proto: s.Proto} }

// lost reports whether a range is another one's.
func (ix *index) lost(s *Frontend) bool {
	if s.Last == 0 {
		return false
	}
	lost, _ := overlaps(ix.rangesOf(s.rangeKey()))
	return lost[s]
}

// rangesOf are the ranges on an address that have their first port.
func (ix *index) rangesOf(k Target) []*Frontend {
	var out []*Frontend
	for _, s := range ix.ranges[k] {
		if ix.owners[s.target()][0] == s {
			out = append(out, s)
		}
	}
	return out
}

// overlapping returns a warning for each range that is left out.
func (ix *index) overlapping() []string {
	var all []*Frontend
	for k, list := range ix.ranges {
		if len(list) > 1 {
			all = append(all, ix.rangesOf(k)...)
		}
	}
	_, warnings := overlaps(all)
	return warnings
}
