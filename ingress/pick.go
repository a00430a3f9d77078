package ingress

import (
	"math/rand/v2"
	"net/netip"
	"slices"
)

// standing is what the ingress has seen of a backend lately. Lower ones are preferred.
type standing int

const (
	standingFit     standing = iota
	standingStalled          // its responses are overdue
	standingResting          // it accepted no connection a moment ago
	standingSilent           // it has missed a probe to which another backend responded
	standingFailing          // it would be ejected but for the bound, and is probed more often
	standingEjected
)

// rank orders the backends of a route for one request.
type rank struct {
	standing   standing
	unanswered int  // requests since its last response
	late       bool // its stall has outlasted a probe's wait
	needsDraws bool // see tally
}

// keepsClients reports whether the clients that are bound to a backend stay with it.
func (r rank) keepsClients() bool {
	return r.standing != standingResting && r.standing < standingFailing
}

// preference is what binds a request to a backend. The zero value leaves the choice to chance.
type preference struct {
	sticky     string // the backend that a cookie or a login names
	client     uint64 // the hash of the client's address, if the service balances by it
	remembered uint64 // the identity of the client's backend, if the service has affinity
}

// pick chooses the backend for a request's next attempt. It is drawn if chance alone has chosen it.
func (x *exchange) pick() (at netip.AddrPort, drawn, ok bool) {
	r := x.route
	p := preference{sticky: x.sticky}
	first := len(x.tried) == 0
	if !r.byClient {
		at, ok = r.pick(p, x.tried, x.rank)
		return at, first && x.sticky == "", ok
	}

	p.client = hashClient(x.caller.addr)
	key := affinityKey{service: r.Service, client: x.caller.addr}
	if r.affinity > 0 {
		p.remembered = x.affinities.get(key)
	}
	at, ok = r.pick(p, x.tried, x.rank)
	if !ok || !first { // one retry does not move the sessions of an address
		return at, false, ok
	}
	if x.sticky == "" && x.rank(at).needsDraws {
		at, ok = r.pick(preference{}, nil, x.rank)
		return at, true, ok
	}
	if r.affinity > 0 {
		chosen := r.identityOf(at)
		if x.sticky == "" || p.remembered == 0 || chosen == p.remembered { // nor does one browser's cookie
			x.affinities.put(key, chosen, r.affinity)
		}
	}
	return at, false, true
}

// identityOf returns that of a backend of any group.
func (r *route) identityOf(at netip.AddrPort) uint64 {
	for group := r; group != nil; group = group.spare {
		for _, b := range group.backends {
			if b.addr == at {
				return b.identity
			}
		}
	}
	return 0
}

// rank returns that of a backend. It begins to probe one whose responses are overdue.
func (x *exchange) rank(at netip.AddrPort) rank {
	r := x.route.outliers.rank(x, at)
	if r.standing < standingFailing && x.resting.has(at) {
		r.standing = standingResting
	}
	return r
}

// pick chooses a backend that is not among those that were tried: the one that the client is bound to, or a fit one
// by weight. A stall may be a single slow request, so it moves no bound client, and at first no request to a spare group.
func (r *route) pick(p preference, tried []netip.AddrPort, rankOf func(netip.AddrPort) rank) (netip.AddrPort, bool) {
	var best ranked
	for group := r; group != nil && len(group.backends) > 0; group = group.spare {
		if at, ok := group.stickyBackend(p.sticky, tried, rankOf); ok {
			return at, true
		}
		if at, ok := group.hashedBackend(p, tried, rankOf); ok {
			return at, true
		}
		if at := group.draw(); !slices.Contains(tried, at) && rankOf(at).standing == standingFit {
			return at, true
		}
		next := group.redraw(tried, rankOf)
		if next.before(best) {
			best = next
		}
		if best.addr.IsValid() && best.standing <= standingStalled && !best.late {
			break
		}
	}
	return best.addr, best.addr.IsValid()
}

// stickyBackend returns the backend that a cookie names, if the client can keep it.
func (r *route) stickyBackend(sticky string, tried []netip.AddrPort, rankOf func(netip.AddrPort) rank) (netip.AddrPort, bool) {
	if sticky == "" {
		return netip.AddrPort{}, false
	}
	for _, b := range r.backends {
		if stickyValue(b.addr) == sticky && !slices.Contains(tried, b.addr) {
			return b.addr, rankOf(b.addr).keepsClients()
		}
	}
	return netip.AddrPort{}, false
}

// draw chooses among all backends by weight.
func (r *route) draw() netip.AddrPort {
	n := rand.IntN(r.total)
	i := 0
	for ; n >= r.backends[i].weight; i++ {
		n -= r.backends[i].weight
	}
	return r.backends[i].addr
}

// redraw chooses among the fit backends by weight. If there is none, it returns the best of the others.
func (r *route) redraw(tried []netip.AddrPort, rankOf func(netip.AddrPort) rank) (best ranked) {
	fitWeight := 0
	for _, b := range r.backends {
		if slices.Contains(tried, b.addr) {
			continue
		}
		next := ranked{b, rankOf(b.addr)}
		if next.standing == standingFit {
			fitWeight += b.weight
			if rand.IntN(fitWeight) < b.weight {
				best = next
			}
		} else if next.before(best) {
			best = next
		}
	}
	return best
}

// ranked is a backend with its rank. The zero value is none.
type ranked struct {
	backend
	rank
}

// before prefers the lower standing, and then fewer unanswered requests in proportion to the weight.
func (a ranked) before(b ranked) bool {
	switch {
	case !a.addr.IsValid() || !b.addr.IsValid():
		return a.addr.IsValid()
	case a.standing != b.standing:
		return a.standing < b.standing
	}
	return (a.unanswered+1)*b.weight < (b.unanswered+1)*a.weight
}
