package lb

import (
	"encoding/binary"
	"maps"
	"slices"
	"strings"

	"nodenet/lb/nft"
)

// The saved state can be older than the kernel: after a restore, or because the changes of peers are applied before
// they are saved. Applying it would lift the newer policies. So until the first sync with a peer, the kernel keeps
// its restrictions, except for those that change after the start.

// inherited has the sets in which the kernel differed from the saved state, by name. Nil: there are none.
type inherited map[string]inheritedSet

type inheritedSet struct {
	kernel, saved []nft.Elem
	// classes are those whose peers the kernel knew, so the saved state cannot add any. Nil: this is no set of peers.
	classes map[string]bool
}

var (
	inheritedByElement = []string{"polin", "polout", "inpeers", "outpeers", "innets", "outnets", "polports", "policed",
		"policedmacs"}
	inheritedWhole = []string{"networks", "reach", "guarded", "trusted", "ungranted", "edges", "atedges"}
)

// baseName returns the name that a set has for IPv4.
func baseName(set string) string { return strings.TrimSuffix(set, "6") }

// inherit compares the kernel with the first complete ruleset of a daemon.
func inherit(have []nft.Observed, saved nft.Ruleset) (in inherited) {
	needed := pruned(saved)
	for _, o := range have {
		for _, s := range saved.Table(o.Family).Sets {
			kernel := o.Elems[s.Name] // a set without elements may be missing
			name := baseName(s.Name)
			inheritable := slices.Contains(inheritedByElement, name) || slices.Contains(inheritedWhole, name)
			// So may one that no rule names, unless it is among changingSets.
			unneeded := !o.Shape.HasSet(s.Name) && !changingSets()[setName{o.Family, s.Name}] &&
				needed.Table(o.Family).Set(s.Name) == nil
			if !inheritable || unneeded || slices.Equal(kernel, s.Elems) {
				continue
			}
			set := inheritedSet{kernel: kernel, saved: s.Elems}
			if direction, peers := strings.CutSuffix(name, "peers"); peers {
				set.classes = map[string]bool{}
				for _, e := range slices.Concat(o.Elems["pol"+direction], o.Elems["pol"+direction+"6"]) {
					set.classes[e.Val] = true
				}
			}
			if in == nil {
				in = inherited{}
			}
			in[s.Name] = set
		}
	}
	return in
}

// inheritUnrecorded keeps the kernel's policies for the addresses that no endpoint has. A workload whose record is lost
// has no labels either, so nothing else could tell its policies.
func inheritUnrecorded(have []nft.Observed, want nft.Ruleset, ix *policyIndex) inherited {
	in, classes := inherit(have, want), map[string]bool{}
	retain := func(keep func(nft.Elem) bool, names ...string) {
		for name, set := range in {
			if slices.Contains(names, baseName(name)) {
				kept := slices.DeleteFunc(slices.Clone(set.kernel), func(e nft.Elem) bool { return !keep(e) })
				in[name] = inheritedSet{kernel: kept, saved: set.saved}
			}
		}
	}
	unrecorded := func(e nft.Elem) bool { return ix.addrs[nft.ReadAddr(e.Key)] == nil }
	retain(func(e nft.Elem) bool {
		if unrecorded(e) {
			classes[e.Val] = !ix.numbers[binary.NativeEndian.Uint32([]byte(e.Val))] // else the index has its peers
		}
		return unrecorded(e)
	}, "polin", "polout")
	if len(classes) == 0 {
		return nil
	}
	retain(unrecorded, "policed")
	retain(func(e nft.Elem) bool { return classes[e.Key[:nft.KindClass.Size()]] }, "inpeers", "outpeers", "innets", "outnets")
	maps.DeleteFunc(in, func(name string, _ inheritedSet) bool { return slices.Contains(inheritedWhole, baseName(name)) })
	return in
}

// keep returns a ruleset with the inherited elements. It changes the sets of rs.
func (in inherited) keep(rs nft.Ruleset) nft.Ruleset {
	for _, t := range rs.Tables {
		for i := range t.Sets {
			s := &t.Sets[i]
			switch set, ok := in[s.Name]; {
			case !ok:
			case slices.Contains(inheritedByElement, baseName(s.Name)):
				s.Elems = set.merge(s.Elems)
			case slices.Equal(s.Elems, set.saved):
				s.Elems = set.kernel
			}
		}
	}
	return rs
}

// merge prefers the kernel's element for each key that is still as it was saved.
func (s *inheritedSet) merge(want []nft.Elem) (out []nft.Elem) {
	byKey := func(elems []nft.Elem) map[string]nft.Elem {
		m := make(map[string]nft.Elem, len(elems))
		for _, e := range elems {
			m[e.Key] = e
		}
		return m
	}
	saved, now := byKey(s.saved), byKey(want)
	for _, e := range s.kernel {
		if saved[e.Key] == now[e.Key] {
			out = append(out, e)
		}
	}
	for _, e := range want {
		if saved[e.Key] != e || !s.classes[e.Key[:nft.KindClass.Size()]] {
			out = append(out, e)
		}
	}
	return nft.Sorted(out) // the first of two with one key stays
}

func (in inherited) warnings(l *Local) []string {
	if in == nil || !l.Stale {
		return nil
	}
	return []string{"the kernel has other policies or trusted clients than the saved state: they stay until a peer is reached"}
}
