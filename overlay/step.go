package overlay

import (
	"context"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"nodenet/overlay/link"
)

// relistEvery bounds the time without a look at the kernel when constant changes put off the tick.
const relistEvery = 10 * time.Minute

// step goes from the plan that the kernel is known to hold to the next one, without a look at all
// objects: of a thousand peers one has changed. False: it could not, and the kernel has to be observed.
// Routes, neighbours and rules change this way, and the addresses of new blocks are added. Other changes of links
// and addresses do not, because the kernel takes others along with them.
func (o *Overlay) step(ctx context.Context, p *Plan) (ops int, obs Observed, ok bool) {
	o.opMu.Lock()
	defer o.opMu.Unlock()
	was := o.held
	o.held = nil
	if was == nil || o.disturbed.Load() || time.Since(o.listed) > relistEvery ||
		!sameButNewBlocks(was, p) ||
		!slices.Equal(was.Ports, p.Ports) || !slices.Equal(was.Members, p.Members) ||
		!slices.Equal(was.Ranges, p.Ranges) || !slices.Equal(was.Sysctls, p.Sysctls) || was.underlay != p.underlay {
		return 0, obs, false
	}
	o.mu.Lock()
	obs = o.observed
	o.mu.Unlock()
	want, have := Plan{Links: p.Links}, Observed{Links: obs.Links, HostAddrs: obs.HostAddrs}
	have.Routes, want.Routes = differences(was.Routes, p.Routes, compareRoutes)
	have.Neighbors, want.Neighbors = differences(was.Neighbors, p.Neighbors, compareNeighbors)
	have.Rules, want.Rules = differences(was.Rules, p.Rules, compareRules)
	for _, r := range want.Routes { // it may be in the way
		if slices.ContainsFunc(obs.Overlaps, func(x Overlap) bool { return x.Prefix == r.Prefix }) {
			return 0, obs, false
		}
	}
	todo, conflicts := diff(&want, &have)
	if len(conflicts) > 0 || slices.ContainsFunc(todo, func(x op) bool { return x.kind == "link" }) {
		return 0, obs, false
	}
	for _, x := range todo {
		o.metrics.ops.WithLabelValues(x.kind).Inc()
		ops++
		if ctx.Err() != nil || x.do(o.kernel) != nil {
			return ops, obs, false
		}
		o.log.Debug("overlay", "op", x.text)
	}
	obs.Routes, obs.Neighbors, obs.Rules = p.Routes, p.Neighbors, p.Rules
	if slices.ContainsFunc(todo, func(x op) bool { return x.kind == "address" }) {
		obs.Links = maps.Clone(obs.Links)
		for _, l := range p.Links {
			if now := obs.Links[l.Name]; !l.Shared {
				now.Addrs = l.Addrs
				obs.Links[l.Name] = now
			}
		}
	}
	o.held = p
	return ops, obs, true
}

// sameButNewBlocks reports whether the links and networks of a plan differ from an earlier one's at most by further
// blocks and their addresses.
func sameButNewBlocks(was, p *Plan) bool {
	return slices.EqualFunc(was.Networks, p.Networks, func(a, b Network) bool {
		a.Blocks = b.Blocks
		return reflect.DeepEqual(a, b)
	}) && slices.EqualFunc(was.Links, p.Links, func(a, b link.Link) bool {
		if !a.Shared && !slices.ContainsFunc(a.Addrs, func(x netip.Prefix) bool { return !slices.Contains(b.Addrs, x) }) {
			a.Addrs = b.Addrs
		}
		return reflect.DeepEqual(a, b)
	})
}

// differences returns what only one of two lists has. Both are in the same order.
func differences[T comparable](a, b []T, order func(a, b T) int) (onlyA, onlyB []T) {
	if same(a, b) {
		return nil, nil
	}
	for len(a) > 0 && len(b) > 0 {
		if a[0] == b[0] {
			a, b = a[1:], b[1:]
			continue
		}
		c := order(a[0], b[0])
		if c <= 0 {
			onlyA, a = append(onlyA, a[0]), a[1:]
		}
		if c >= 0 {
			onlyB, b = append(onlyB, b[0]), b[1:]
		}
	}
	return append(onlyA, a...), append(onlyB, b...)
}

// same is slices.Equal, at no cost for a list that two plans share.
func same[T comparable](a, b []T) bool {
	return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0] || slices.Equal(a, b))
}
