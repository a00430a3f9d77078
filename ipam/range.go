package ipam

import (
	"encoding/binary"
	"math"
	"math/bits"
	"net/netip"
	"slices"

	"go4.org/netipx"

	"nodenet/spec"
)

// A set of addresses is a slice of sorted, disjoint ranges, as netipx.IPSet.Ranges returns it.

func rangeOf(p netip.Prefix) netipx.IPRange { return netipx.RangeOfPrefix(p) }

func partRange(p Part) netipx.IPRange { return netipx.IPRangeFrom(p.From, p.To) }

// normal returns the set that holds what any of the ranges holds.
func normal(ranges []netipx.IPRange) []netipx.IPRange {
	if len(ranges) < 2 {
		return ranges
	}
	return subtract(ranges, nil)
}

// subtract returns the set of the addresses in a that are not in b.
func subtract(a, b []netipx.IPRange) []netipx.IPRange {
	var builder netipx.IPSetBuilder
	for _, r := range a {
		builder.AddRange(r)
	}
	for _, r := range b {
		builder.RemoveRange(r)
	}
	set, _ := builder.IPSet() // an invalid range has no addresses
	return set.Ranges()
}

// intersect returns what both sets hold.
func intersect(a, b []netipx.IPRange) []netipx.IPRange { return subtract(a, subtract(a, b)) }

// covers reports whether a set holds all of s.
func covers(set []netipx.IPRange, s netipx.IPRange) bool {
	i, _ := slices.BinarySearchFunc(set, s.From(), func(r netipx.IPRange, a netip.Addr) int { return r.To().Compare(a) })
	return i < len(set) && set[i].Contains(s.From()) && set[i].Contains(s.To())
}

// prefixes returns the fewest aligned prefixes that make up a set, in order.
func prefixes(set []netipx.IPRange) (out []netip.Prefix) {
	for _, r := range set {
		out = r.AppendPrefixes(out)
	}
	return out
}

// size returns how many addresses a range has, at most MaxUint64.
func size(s netipx.IPRange) uint64 {
	f, t := s.From().As16(), s.To().As16()
	lo, borrow := bits.Sub64(binary.BigEndian.Uint64(t[8:]), binary.BigEndian.Uint64(f[8:]), 0)
	hi, _ := bits.Sub64(binary.BigEndian.Uint64(t[:8]), binary.BigEndian.Uint64(f[:8]), borrow)
	if hi != 0 || lo == math.MaxUint64 {
		return math.MaxUint64
	}
	return lo + 1
}

// count returns how many addresses a set has, at most MaxUint64.
func count(set []netipx.IPRange) uint64 {
	var n uint64
	for _, s := range set {
		n = satAdd(n, size(s))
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
func Size(p netip.Prefix) uint64 { return size(rangeOf(p)) }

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
