package ranges

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
	"nodenet/spec/word"
)

// linger is how long a removed VIP stays routed, so that the rules reset its clients.
const linger = 30 * time.Second

// vipBlocks follows the VIPs of the view. Routing them by block means that nearly no service changes a route.
type vipBlocks struct {
	view    *state.View
	addrs   map[netip.Addr]int32 // how many services have it, or had it within linger
	blocks  map[netip.Prefix]int // the sum of its addrs
	removed []removal            // the oldest first

	whole    []netip.Prefix        // see Ranges.routedWhole
	split    map[netip.Prefix]bool // blocks that the host uses too: only their VIPs are routed
	routed   []netip.Prefix        // never changed in place
	outdated bool                  // split and routed are
}

type removal struct {
	addr netip.Addr
	at   time.Time
}

// VIPBlocks returns the sorted parts of the service ranges that this node routes. Callers must not change the result.
func (r *Ranges) VIPBlocks(v *state.View) []netip.Prefix {
	whole := r.routedWhole(v)
	b := &r.vips
	r.mu.Lock()
	grown := b.follow(v, whole, r.Now())
	unscanned := r.Now().Sub(r.scanned).Abs() > time.Second // or else this node has just allocated the VIP
	r.mu.Unlock()
	if grown && unscanned {
		r.scanIfCheap()
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if b.outdated {
		services := &r.Config.ServiceRange
		b.derive([]netip.Prefix{services.Prefix, services.Prefix6}, slices.Collect(maps.Keys(r.used)))
	}
	return b.routed
}

// routedWhole returns the ranges that are assigned as a whole: Kubernetes allocates at random, and packets to a range
// that this node announces would return to it.
func (r *Ranges) routedWhole(v *state.View) []netip.Prefix {
	whole := slices.Clip(v.KubernetesRanges)
	if c := r.Config; c.BGP != nil && c.BGP.ServiceRange || c.Provider != nil && c.Provider.Services {
		whole = append(whole, c.ServiceRange.Prefix, c.ServiceRange.Prefix6)
	}
	return whole
}

func (b *vipBlocks) has(a netip.Addr) bool { return b.addrs[a] > 0 }

// follow counts the VIPs of a newer view, and reports whether one is the first of its block.
func (b *vipBlocks) follow(v *state.View, whole []netip.Prefix, now time.Time) (grown bool) {
	if b.view == nil {
		b.addrs = map[netip.Addr]int32{}
		b.blocks = map[netip.Prefix]int{}
	}
	b.outdated = b.outdated || !slices.Equal(whole, b.whole)
	b.whole = whole
	for _, s := range changedServices(b.view, v) {
		was, is := vipsOf(s.Old), vipsOf(s.New)
		for i := range was {
			if was[i] != is[i] && is[i].IsValid() {
				grown = b.count(is[i], 1) || grown
			}
			if was[i] != is[i] && was[i].IsValid() {
				b.removed = append(b.removed, removal{was[i], now})
			}
		}
	}
	b.view = v
	for len(b.removed) > 0 && now.Sub(b.removed[0].at).Abs() >= linger {
		b.count(b.removed[0].addr, -1)
		b.removed = b.removed[1:]
	}
	if len(b.removed) == 0 {
		b.removed = nil
	}
	return grown
}

// changedServices returns at least the services that differ between two views. old may be nil.
func changedServices(old, v *state.View) (list []state.Change[state.ServiceView]) {
	if c := v.Since(old); !c.All {
		return c.Services
	}
	for s := range v.Services() {
		if old == nil || old.Service(s.Key()) == nil {
			list = append(list, state.Change[state.ServiceView]{New: s})
		}
	}
	if old != nil {
		for s := range old.Services() {
			list = append(list, state.Change[state.ServiceView]{Old: s, New: v.Service(s.Key())})
		}
	}
	return list
}

func vipsOf(s *state.ServiceView) (vips [2]netip.Addr) {
	if s == nil {
		return vips
	}
	return [2]netip.Addr{s.VIP, s.VIP6}
}

// count adds 1 or -1 to the holders of a VIP, and reports whether its block gains or loses its route.
func (b *vipBlocks) count(a netip.Addr, by int32) (rerouted bool) {
	block := ipam.VIPBlock(a)
	before := len(b.blocks)
	b.addrs[a] += by
	b.blocks[block] += int(by)
	if b.addrs[a] == 0 {
		delete(b.addrs, a)
	}
	if b.blocks[block] == 0 {
		delete(b.blocks, block)
	}
	rerouted = len(b.blocks) != before && !spec.Within(a, b.whole)
	b.outdated = b.outdated || rerouted || b.split[block]
	return rerouted
}

// derive computes what is routed of the service ranges. The overlay routes the ranges of Kubernetes outside them.
func (b *vipBlocks) derive(ranges, used []netip.Prefix) {
	var routed []netip.Prefix
	route := func(p netip.Prefix) {
		for _, in := range ranges {
			if in.Overlaps(p) {
				routed = append(routed, narrower(p, in.Masked()))
			}
		}
	}
	for _, p := range b.whole {
		route(p)
	}
	b.split = map[netip.Prefix]bool{}
	for block := range b.blocks {
		switch {
		case slices.ContainsFunc(b.whole, func(p netip.Prefix) bool { return word.Inside(block, p) }):
		case !slices.ContainsFunc(used, block.Overlaps):
			route(block)
		default:
			b.split[block] = true
			for a := block.Addr(); block.Contains(a); a = a.Next() {
				if b.has(a) {
					route(single(a))
				}
			}
		}
	}
	slices.SortFunc(routed, netip.Prefix.Compare)
	b.routed = slices.Compact(routed)
	b.outdated = false
}

func narrower(a, b netip.Prefix) netip.Prefix {
	if a.Bits() > b.Bits() {
		return a.Masked()
	}
	return b
}
