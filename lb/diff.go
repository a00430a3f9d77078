package lb

import (
	"encoding/binary"
	"maps"
	"net/netip"
	"reflect"
	"slices"

	"nodenet/lb/nft"
)

// slots are what the kernel has of ports: the order of their backends, and the
// chains that serve them. The zero value is a kernel without any.
type slots struct {
	ports     map[Target]*Frontend
	published []Target
	made      chainset
}

// slots returns those of an index, which are read-only.
func (ix *index) slots() slots {
	s := slots{ports: ix.ports, made: ix.made}
	for i := range ix.pub.publishes {
		s.published = append(s.published, ix.pub.publishes[i].at())
	}
	return s
}

// slotsObserved reads the slots back from the kernel's elements.
func slotsObserved(have []nft.Observed) slots {
	s := slots{ports: make(map[Target]*Frontend), made: newChainset()}
	for _, o := range have {
		if o.Family != "inet" {
			continue
		}
		for _, v := range nft.Versions {
			for kind := range numPortKinds {
				for _, e := range o.Elems[declared[v][setSlots+setID(kind)].Name] {
					s.read(e, v, kind)
				}
			}
			for _, id := range []setID{setPublish, setPublishAny} {
				for _, e := range o.Elems[declared[v][id].Name] {
					if t, _, ok := readTarget(e.Key, v, id == setPublishAny); ok {
						s.published = append(s.published, t)
					}
				}
			}
		}
		s.made.read(o.Elems)
	}
	return s
}

// read adds the backend of an element. Slots that are missing stay empty.
func (s *slots) read(e nft.Elem, v nft.Version, kind portKind) {
	t, slot, ok := readTarget(e.Key, v, kind == ofNode)
	if !ok || len(slot) != nft.KindSlot.Size() {
		return
	}
	n := int(binary.NativeEndian.Uint32([]byte(slot)))
	if n >= maglevLarge {
		return // none of ours
	}
	p := s.ports[t]
	if p == nil {
		p = &Frontend{VIP: t.Addr, Proto: t.Proto, Port: t.Port}
		s.ports[t] = p
	}
	to := nft.ReadAddrPort(e.Val)
	if last, _, ok := readTarget(e.End, v, false); ok && kind == ofRange {
		p.Last, to = last.Port, netip.AddrPortFrom(nft.ReadAddr(e.Val), t.Port)
	}
	p.Backends = append(p.Backends, make([]netip.AddrPort, max(0, n+1-len(p.Backends)))...)
	p.Backends[n] = to
}

// readTarget reads a port from the beginning of a key, and returns the rest. With
// anywhere, keys have no address.
func readTarget(k string, v nft.Version, anywhere bool) (t Target, more string, ok bool) {
	t.Addr = anyOf(v)
	if n := nft.AddrKind(v).Size(); !anywhere && len(k) > n {
		t.Addr, k = nft.ReadAddr(k[:n]), k[n:]
	}
	if len(k) < 8 {
		return t, "", false
	}
	t.Proto, t.Port = k[0], nft.ReadPort(k[4:])
	return t, k[8:], true
}

// place returns the slots of a service, given those that it had.
func (s *Frontend) place(had []netip.AddrPort) []netip.AddrPort {
	if s.Rule&byMaglev != 0 {
		return s.Backends // every slot has its place
	}
	return place(had, s.Backends)
}

// place assigns backends to slots; a backend may have several. Backends keep
// their slots, new ones fill holes first, then the last slots move into the
// remaining holes.
func place(have, want []netip.AddrPort) []netip.AddrPort {
	if len(have) == 0 || slices.Equal(have, want) {
		return want
	}
	wanted := make(map[netip.AddrPort]int, len(want))
	for _, b := range want {
		wanted[b]++
	}
	out := make([]netip.AddrPort, 0, max(len(have), len(want)))
	for _, b := range have {
		if wanted[b] == 0 {
			b = netip.AddrPort{}
		} else {
			wanted[b]--
		}
		out = append(out, b)
	}
	hole := 0
	for _, b := range want {
		if wanted[b] == 0 {
			continue
		}
		wanted[b]--
		for hole < len(out) && out[hole].IsValid() {
			hole++
		}
		if hole < len(out) {
			out[hole] = b
		} else {
			out = append(out, b)
		}
	}
	for {
		for len(out) > 0 && !out[len(out)-1].IsValid() {
			out = out[:len(out)-1]
		}
		for hole < len(out) && out[hole].IsValid() {
			hole++
		}
		if hole >= len(out) {
			return out
		}
		out[hole] = out[len(out)-1]
		out = out[:len(out)-1]
	}
}

// diffSets compares the elements of the sets that two tables share.
func diffSets(was, is *nft.TableSpec) (out []nft.SetOp) {
	for _, s := range is.Sets {
		old := was.Set(s.Name)
		if old == nil {
			continue
		}
		if op, ok := diffSet(is.Family, old.Elems, s); ok {
			out = append(out, op)
		}
	}
	return out
}

// diffSet returns the operation that makes a set's elements those of want;
// false: nothing to do. An interval set is replaced as a whole, because a
// range that grows overlaps the one that it replaces. One with counters is not: it would lose them.
func diffSet(family string, have []nft.Elem, want nft.Set) (nft.SetOp, bool) {
	op := nft.SetOp{Family: family, Set: want}
	op.Set.Elems = nil
	if want.Learned > 0 || slices.Equal(have, want.Elems) {
		return op, false
	}
	if want.Interval && !want.Counted {
		op.Flush, op.Add = len(have) > 0, want.Elems
		return op, true
	}
	diffElems(have, want.Elems, &op)
	return op, true
}

// diffRuleset returns the transaction that leads from the kernel's tables to those that it needs of full. A table
// that is missing, or has an object that full lacks or declares otherwise, is replaced. Else only the chains, sets
// and elements that differ are, so that clients keep their backends.
func diffRuleset(k nft.Kernel, have []nft.Observed, full nft.Ruleset) (o nft.Ops) {
	for n, want := range pruned(full).Tables {
		i := slices.IndexFunc(have, func(h nft.Observed) bool { return h.Family == want.Family })
		if i < 0 {
			o.Replace = append(o.Replace, want)
			continue
		}
		was, ours := partOf(k, &full.Tables[n], &have[i])
		if !ours {
			o.Replace = append(o.Replace, want)
			continue
		}
		rules := k.Describe(want).Chains
		reshapeBy(&o, &was, &want, func(c *nft.Chain) bool { return have[i].Shape.Chains[c.Name] == rules[c.Name] })
		o.Sets = append(o.Sets, diffSets(&was, &want)...)
	}
	return o
}

// partOf returns the chains and sets of a complete table that the kernel has, with the kernel's elements and without
// rules. It reports false if the kernel has anything else.
func partOf(k nft.Kernel, full *nft.TableSpec, have *nft.Observed) (part nft.TableSpec, ok bool) {
	part = nft.TableSpec{Family: full.Family, Name: full.Name}
	for _, s := range full.Sets {
		if have.Shape.HasSet(s.Name) {
			s.Elems = have.Elems[s.Name]
			part.Sets = append(part.Sets, s)
		}
	}
	for _, c := range full.Chains {
		if _, there := have.Shape.Chains[c.Name]; there {
			c.Rules = nil
			part.Chains = append(part.Chains, c)
		}
	}
	return part, len(part.Chains) == len(have.Shape.Chains) && maps.Equal(k.Describe(part).Fixed, have.Shape.Fixed)
}

// changeTables returns the transaction between tables of which the kernel is known to hold the first.
func changeTables(was, is []nft.TableSpec) (o nft.Ops) {
	for i := range is {
		reshape(&o, &was[i], &is[i])
		o.Sets = append(o.Sets, diffSets(&was[i], &is[i])...)
	}
	return o
}

func sameButElements(a, b nft.TableSpec) bool {
	return reflect.DeepEqual(withoutElements(a), withoutElements(b))
}

// sameShape reports whether the kernel still has all of some tables with
// their sets, chains and rules. Elements are not looked at.
func sameShape(k nft.Kernel, tables []nft.TableSpec) (bool, error) {
	have, err := k.Observe(false)
	if err != nil {
		return false, err
	}
	for _, t := range tables {
		i := slices.IndexFunc(have, func(h nft.Observed) bool { return h.Family == t.Family })
		if i < 0 || !k.Describe(t).Equal(have[i].Shape) {
			return false, nil
		}
	}
	return true, nil
}
