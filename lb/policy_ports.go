package lb

import (
	"cmp"
	"encoding/binary"
	"net/netip"
	"slices"

	"nodenet/spec"
	"nodenet/spec/word"
)

// allowed are the ports that a rule allows: none (empty), anything, or ranges of
// five bytes (protocol, first, last), sorted and disjoint. Equal sets are equal
// strings.
type allowed string

const anything allowed = "*"

type portRange struct {
	proto       uint8
	first, last uint16
}

func (a allowed) ranges() []portRange {
	if a == anything {
		return nil
	}
	out := make([]portRange, 0, len(a)/5)
	for b := []byte(a); len(b) >= 5; b = b[5:] {
		out = append(out, portRange{b[0], binary.BigEndian.Uint16(b[1:]), binary.BigEndian.Uint16(b[3:])})
	}
	return out
}

// allow makes an allowed of ranges in any order; ranges that touch become one.
func allow(rs []portRange) allowed {
	slices.SortFunc(rs, func(a, b portRange) int {
		return cmp.Or(cmp.Compare(a.proto, b.proto), cmp.Compare(a.first, b.first))
	})
	var out []portRange
	for _, r := range rs {
		if n := len(out); n > 0 && out[n-1].proto == r.proto && int(r.first) <= int(out[n-1].last)+1 {
			out[n-1].last = max(out[n-1].last, r.last)
			continue
		}
		out = append(out, r)
	}
	var b []byte
	for _, r := range out {
		b = append(b, r.proto)
		b = binary.BigEndian.AppendUint16(b, r.first)
		b = binary.BigEndian.AppendUint16(b, r.last)
	}
	return allowed(b)
}

// allowPorts returns the ports of a rule; a rule without ports allows anything.
func allowPorts(ports []spec.PolicyPort) allowed {
	if len(ports) == 0 {
		return anything
	}
	var rs []portRange
	for _, p := range ports {
		if n := word.ProtocolNumber(p.Protocol); n != 0 && p.First <= p.Last {
			rs = append(rs, portRange{n, p.First, p.Last})
		}
	}
	return allow(rs)
}

// and returns the union of both.
func (a allowed) and(b allowed) allowed {
	switch {
	case a == b || b == "":
		return a
	case a == "":
		return b
	case a == anything || b == anything:
		return anything
	}
	return allow(append(a.ranges(), b.ranges()...))
}

// within returns the intersection of both.
func (a allowed) within(b allowed) allowed {
	switch {
	case a == anything:
		return b
	case b == anything:
		return a
	}
	var common []portRange
	for _, x := range a.ranges() {
		for _, y := range b.ranges() {
			if x.proto == y.proto && x.first <= y.last && y.first <= x.last {
				common = append(common, portRange{x.proto, max(x.first, y.first), min(x.last, y.last)})
			}
		}
	}
	return allow(common)
}

// allPorts is the number that anything has in the kernel.
const allPorts = 1

// stretch is a range of addresses, both ends included.
type stretch struct {
	first, last netip.Addr
	allowed
}

// stretches turns networks into ranges that do not overlap, as the kernel's sets
// require. Addresses are of one version.
func stretches(nets []classPeer) []stretch {
	var cuts []netip.Addr
	cut := func(p netip.Prefix) {
		cuts = append(cuts, p.Masked().Addr())
		if next := spec.Last(p).Next(); next.IsValid() {
			cuts = append(cuts, next)
		}
	}
	for i := range nets {
		cut(nets[i].Prefix)
		for _, x := range nets[i].Except {
			cut(x)
		}
	}
	slices.SortFunc(cuts, netip.Addr.Compare)
	cuts = slices.Compact(cuts)
	var out []stretch
	for i, first := range cuts {
		var a allowed
		for j := range nets {
			if nets[j].Covers(first) {
				a = a.and(nets[j].allowed)
			}
		}
		if a == "" {
			continue
		}
		last := spec.Last(netip.PrefixFrom(first, 0))
		if i+1 < len(cuts) {
			last = cuts[i+1].Prev()
		}
		if n := len(out); n > 0 && out[n-1].allowed == a && out[n-1].last.Next() == first {
			out[n-1].last = last
			continue
		}
		out = append(out, stretch{first, last, a})
	}
	return out
}

// at returns the ports that a list of stretches allows for an address.
func at(ss []stretch, a netip.Addr) allowed {
	i, found := slices.BinarySearchFunc(ss, a, func(s stretch, a netip.Addr) int { return s.first.Compare(a) })
	if !found {
		if i--; i < 0 || ss[i].last.Less(a) {
			return ""
		}
	}
	return ss[i].allowed
}
