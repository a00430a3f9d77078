package ipam

import (
	"cmp"
	"net/netip"
	"time"

	"go4.org/netipx"
)

// nextFree returns a free address of the open blocks, with its block. It prefers those that no client can know:
//
//  1. one without a known former holder: for a container the lowest, otherwise the next after the last one given
//  2. the one that was released first
//  3. one that a machine may come back for, or that still forwards to a service (state.Shadow)
//
// The order comes from records, so a restart does not change it.
func (s *pool) nextFree() (netip.Addr, netip.Prefix, bool) {
	if len(s.blocks) == 0 {
		return netip.Addr{}, netip.Prefix{}, false
	}
	set := make([]netipx.IPRange, len(s.blocks))
	for i, b := range s.blocks {
		set[i] = rangeOf(b)
	}
	b := s.blocks[0]
	free := func(a netip.Addr) bool {
		if !b.Contains(a) {
			b, _ = s.block(a)
		}
		return s.why(a, b, false) == ""
	}
	unclaimed := func(a netip.Addr) bool { return !s.shadowed(a) && !s.remembered(a) && free(a) }
	unused := func(a netip.Addr) bool {
		_, had := s.alloc.rests[restKey{s.net.Name, a}]
		return !had && unclaimed(a)
	}
	start := s.afterCursor(set[0].From())
	first := start
	if s.req.Container {
		first = set[0].From()
	}
	a, ok := pick(set, first, unused)
	if !ok {
		a, ok = s.releasedFirst(unclaimed)
	}
	if !ok {
		a, ok = pick(set, start, free)
	}
	b, _ = s.block(a)
	return a, b, ok
}

// afterCursor returns the address after the last one given, or else the lowest.
func (s *pool) afterCursor(lowest netip.Addr) netip.Addr {
	cursor := s.alloc.cursor[cursorKey{s.net.Name, s.net.Prefix}]
	if !cursor.IsValid() && s.t != nil {
		cursor = s.t.newestAddr
	}
	return cmp.Or(cursor.Next(), lowest)
}

// releasedFirst returns the address of the open blocks that was released longest ago, among those that fit.
func (s *pool) releasedFirst(fits func(netip.Addr) bool) (first netip.Addr, ok bool) {
	var at time.Time
	for k, r := range s.alloc.rests {
		if k.network != s.net.Name || ok && cmp.Or(r.at.Compare(at), k.addr.Compare(first)) > 0 {
			continue
		}
		if _, open := s.block(k.addr); open && fits(k.addr) {
			first, at, ok = k.addr, r.at, true
		}
	}
	return first, ok
}

// shadowed reports whether clients on this node may know the address by a service's name.
func (s *pool) shadowed(a netip.Addr) bool { return s.t != nil && s.t.shadowed[a] > 0 }
