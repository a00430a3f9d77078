package overlay

import (
	"context"
	"reflect"
	"slices"
	"time"
)

// relistEvery bounds the time without a look at the kernel when constant changes put off the tick.
const relistEvery = 10 * time.Minute

// step goes from the plan that the kernel is known to hold to the next one, without a look at all
// objects: of a thousand peers one has changed. False: it could not, and the kernel has to be observed.
// Routes, neighbours and rules change this way. Links and addresses do not, because the kernel takes others
// along with them.
func (o *Overlay) step(ctx context.Context, p *Plan) (ops int, obs Observed, ok bool) {
	o.opMu.Lock()
	defer o.opMu.Unlock()
	was := o.held
	o.held = nil
	if was == nil || o.disturbed.Load() || time.Since(o.listed) > relistEvery ||
		!reflect.DeepEqual(was.Links, p.Links) || !reflect.DeepEqual(was.Networks, p.Networks) ||
		!slices.Equal(was.Ports, p.Ports) || !slices.Equal(was.Members, p.Members) ||
		!slices.Equal(was.Ranges, p.Ranges) || !slices.Equal(was.Sysctls, p.Sysctls) || was.underlay != p.underlay {
		return 0, obs, false
	}
	o.mu.Lock()
	obs = o.observed
	o.mu.Unlock()
	want, have := Plan{Links: p.Links}, Observed{Links: obs.Links}
	have.Routes, want.Routes = differences(was.Routes, p.Routes, compareRoutes)
	have.Neighbors, want.Neighbors = differences(was.Neighbors, p.Neighbors, compareNeighbors)
	have.Rules, want.Rules = differences(was.Rules, p.Rules, compareRules)
	for _, r := range want.Routes { // it may be in the way
		if slices.ContainsFunc(obs.Overlaps, func(x Overlap) bool { return x.Prefix == r.Prefix }) {
			return 0, obs, false
		}
	}
	todo, conflicts := diff(&want, &have)
	if len(conflicts) > 0 || slices.ContainsFunc(todo, func(x op) bool {
		return x.kind == "link" || x.kind == "address"
	}) {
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
	o.held = p
	return ops, obs, true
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
