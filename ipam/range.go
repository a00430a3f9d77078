package ipam

import (
	"encoding/binary"
	"math"
	"math/bits"
	"net/netip"
	"slices"

	"nodenet/spec"
)

// addrRange is a run of addresses of one family, both ends included. Sets of
// addresses are sorted, disjoint []addrRange.
type addrRange struct{ from, to netip.Addr }

func rangeOf(p netip.Prefix) addrRange {
	p = p.Masked()
	return addrRange{p.Addr(), spec.Last(p)}
}

// overlaps reports whether a part of a ring has addresses of the range.
func (s addrRange) overlaps(p Part) bool {
	return p.From.Compare(s.to) <= 0 && p.To.Compare(s.from) >= 0
}

// count returns how many addresses a range has, at most MaxUint64.
func (s addrRange) count() uint64 {
	f, t := s.from.As16(), s.to.As16()
	lo, borrow := bits.Sub64(binary.BigEndian.Uint64(t[8:]), binary.BigEndian.Uint64(f[8:]), 0)
	hi, _ := bits.Sub64(binary.BigEndian.Uint64(t[:8]), binary.BigEndian.Uint64(f[:8]), borrow)
	if hi != 0 || lo == math.MaxUint64 {
		return math.MaxUint64
	}
	return lo + 1
}

// count returns how many addresses a set has, at most MaxUint64.
func count(set []addrRange) uint64 {
	var n uint64
	for _, s := range set {
		n = satAdd(n, s.count())
	}
	return n
}

func satAdd(a, b uint64) uint64 {
	if s := a + b; s >= a {
		return s
	}
	return math.MaxUint64
}

// Size returns how many addresses a prefix has, at most MaxUint64.
func Size(p netip.Prefix) uint64 { return rangeOf(p).count() }

// Hosts returns how many addresses of a prefix a host may have: all but the
// network and the broadcast address (IPv4 shorter than /31, RFC 3021), or but
// the subnet-router anycast address (IPv6 shorter than /127, RFC 4291 §2.6.1).
func Hosts(p netip.Prefix) uint64 {
	n := Size(p)
	if !hasNetworkAddr(p) {
		return n
	}
	if p.Addr().Is4() {
		return n - 2
	}
	return n - 1
}

// hasNetworkAddr reports whether the first address of p is not a host's.
func hasNetworkAddr(p netip.Prefix) bool { return p.Bits() < p.Addr().BitLen()-1 }

// normal returns the set that holds what any of the ranges holds.
func normal(set []addrRange) []addrRange {
	if len(set) < 2 {
		return set
	}
	slices.SortFunc(set, func(a, b addrRange) int { return a.from.Compare(b.from) })
	out := set[:1]
	for _, s := range set[1:] {
		last := &out[len(out)-1]
		next := last.to.Next()
		if next.IsValid() && s.from.Compare(next) <= 0 && s.from.Is4() == last.to.Is4() {
			if s.to.Compare(last.to) > 0 {
				last.to = s.to
			}
			continue
		}
		if !next.IsValid() && s.from.Is4() == last.to.Is4() {
			continue // last.to is the end of the address space
		}
		out = append(out, s)
	}
	return out
}

// subtract returns a without b. Both are sets.
func subtract(a, b []addrRange) []addrRange {
	var out []addrRange
	for _, s := range a {
		j, _ := slices.BinarySearchFunc(b, s.from, func(x addrRange, from netip.Addr) int { return x.to.Compare(from) })
		whole := true
		for k := j; k < len(b) && b[k].from.Compare(s.to) <= 0; k++ {
			if b[k].from.Compare(s.from) > 0 {
				out = append(out, addrRange{s.from, b[k].from.Prev()})
			}
			if b[k].to.Compare(s.to) >= 0 {
				whole = false
				break
			}
			s.from = b[k].to.Next()
		}
		if whole {
			out = append(out, s)
		}
	}
	return out
}

// intersect returns what both sets hold.
func intersect(a, b []addrRange) []addrRange { return subtract(a, subtract(a, b)) }

// covers reports whether a set holds all of s.
func covers(set []addrRange, s addrRange) bool {
	i, found := slices.BinarySearchFunc(set, s.from, func(e addrRange, a netip.Addr) int { return e.from.Compare(a) })
	if !found {
		i--
	}
	return i >= 0 && set[i].from.Compare(s.from) <= 0 && set[i].to.Compare(s.to) >= 0
}

// prefixes returns the fewest aligned prefixes that make up a set, in order.
// Every aligned prefix that lies within the set lies within one of them.
func prefixes(set []addrRange) []netip.Prefix {
	var out []netip.Prefix
	for _, s := range set {
		for from := s.from; from.IsValid() && from.Compare(s.to) <= 0; {
			p := netip.PrefixFrom(from, 0)
			for p.Masked().Addr() != from || spec.Last(p).Compare(s.to) > 0 {
				p = netip.PrefixFrom(from, p.Bits()+1)
			}
			out = append(out, p)
			from = spec.Last(p).Next()
		}
	}
	return out
}

// units returns how many prefixes of the given length p holds.
func units(p netip.Prefix, bits int) uint64 {
	switch d := bits - p.Bits(); {
	case d < 0:
		return 0
	case d >= 64:
		return math.MaxUint64
	default:
		return 1 << d
	}
}

// halves returns the two halves of a prefix.
func halves(p netip.Prefix) (lower, upper netip.Prefix) {
	lower = netip.PrefixFrom(p.Masked().Addr(), p.Bits()+1)
	return lower, netip.PrefixFrom(spec.Last(lower).Next(), p.Bits()+1)
}
