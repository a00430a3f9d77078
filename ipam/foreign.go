package ipam

import (
	"cmp"
	"net/netip"

	"go4.org/netipx"

	"nodenet/internal/state"
	"nodenet/spec"
)

// Allocation skips what the hosts use themselves (state.Foreign) while it has anything else. So no route or connection
// can exhaust a range.

// VIPBlock returns the 256 addresses around a VIP, which nodes route together.
func VIPBlock(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()-8).Masked() }

// IsVIP reports whether a service holds an address.
func IsVIP(sn *state.Snapshot, a netip.Addr) bool {
	v4, v6 := sn.ServiceRanges()
	return len(holdersOf(sn, state.RingServices, cmp.Or(spec.Untwin(v4, v6, a), a))) > 0
}

// foreignIn returns what any host uses of a range, or of its IPv6 twin, as addresses of the range.
func foreignIn(sn *state.Snapshot, in, in6 netip.Prefix) (set []netipx.IPRange) {
	gone := sn.Gone()
	for rec, f := range state.All[state.Foreign](sn) {
		used := rangeOf(f.Prefix)
		if !in.Overlaps(f.Prefix) {
			used = netipx.IPRangeFrom(spec.Untwin(in, in6, used.From()), spec.Untwin(in, in6, used.To()))
		}
		if used.From().IsValid() && used.To().IsValid() && !gone.Record(&rec) {
			set = append(set, used)
		}
	}
	return normal(set)
}

// avoided returns the sets that a Picker tries to stay out of, the largest first.
func avoided(sn *state.Snapshot, ring string) [][]netipx.IPRange {
	kubernetes := kubernetesPicks(sn, ring)
	v4, v6 := sn.ServiceRanges()
	used := foreignIn(sn, v4, v6)
	if ring != state.RingServices || len(used) == 0 {
		return [][]netipx.IPRange{kubernetes}
	}
	var blocks []netipx.IPRange // the neighbours of a used address are likely to exist too
	for _, u := range used {
		blocks = append(blocks, netipx.IPRangeFrom(VIPBlock(u.From()).Addr(), spec.Last(VIPBlock(u.To()))))
	}
	return [][]netipx.IPRange{normal(append(blocks, kubernetes...)), normal(append(kubernetes, used...)), used}
}
