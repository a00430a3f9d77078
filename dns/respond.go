package dns

import (
	"net/netip"
	"slices"
	"time"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/packed"
)

// plan is how a server block's chain is followed without running it: the plugins
// that a plain question meets, in their order. It is made once for each block and
// immutable.
type plan struct {
	steps    []step
	prefetch plugin.Prefetcher // nil: names are looked up one by one
	cache    plugin.Cache      // asked after the steps, because it has no names of the node; nil: none
	search   plugin.Completer  // nil: questions are answered as they are
	filter   plugin.Filter     // also one of the steps; nil: none
	relays   []plugin.Relay    // the queries that none of them forwards need the chain
	rotate   bool              // loadbalance is there
	behind   []plugin.Holder   // plugins that are not asked; their names are not for the cache

	counters counters
}

// step is a plugin that answers, or one that may only decide whether it takes part.
type step struct {
	plugin.Responder // nil: one of the others
	plugin.Bystander
	plugin.Filter
}

// planOf reads the plan off a chain; nil: every question needs the chain.
func planOf(plugins []plugin.Named) *plan {
	pl := new(plan)
	behind := pl.read(plugins)
	answers := func(s step) bool { return s.Responder != nil }
	if pl.cache == nil && pl.relays == nil && !slices.ContainsFunc(pl.steps, answers) {
		return nil
	}
	pl.behind = slices.Collect(plugin.Select[plugin.Holder](behind))
	return pl
}

// read takes over plugins up to one that only the chain can ask, and returns those
// that are left.
func (pl *plan) read(plugins []plugin.Named) (behind []plugin.Named) {
	caches, waits := 0, false
	for i, named := range plugins {
		if _, relay := named.Plugin.(plugin.Relay); pl.relays != nil && !relay {
			return plugins[i:]
		}
		// It bounds the time of what takes some.
		waits = waits || named.Name == "cancel"
		switch p := named.Plugin.(type) {
		case interface{ Rotates() bool }: // loadbalance
			if !p.Rotates() {
				return plugins[i:]
			}
			pl.rotate = true
		case plugin.Cache:
			// Its answers come from plugins behind it, so a second cache would have to be
			// asked first.
			if caches++; caches == 1 {
				pl.cache = p
			}
		case plugin.Completer:
			pl.search = p
		case plugin.Responder:
			pl.steps = append(pl.steps, step{Responder: p})
			if f, ok := p.(plugin.Prefetcher); ok && pl.prefetch == nil {
				pl.prefetch = f
			}
		case plugin.Relay:
			if waits || caches > 1 {
				return plugins[i+1:]
			}
			pl.relays = append(pl.relays, p)
		case plugin.Filter:
			pl.filter, pl.steps = p, append(pl.steps, step{Filter: p})
		case plugin.Bystander:
			pl.steps = append(pl.steps, step{Bystander: p})
		default:
			return plugins[i:]
		}
	}
	return nil
}

// passes reports whether the client may have the response of n bytes that w has written.
func (pl *plan) passes(w *packed.Writer, n int) bool {
	return n > 0 && (pl.filter == nil || pl.filter.Passes(w, n))
}

// responder answers plain questions in a receive loop, or for a stream: see appendPacked.
type responder struct {
	packed.Writer
	batch  packed.Batch
	saved  bool            // see noteSaved
	near   *[]netip.Prefix // see nearby
	routes *routeIndex     // their names need the chain

	// Of the question in hand.
	table  *table
	block  *block
	plan   *plan
	relay  plugin.Relay // nil: it may not be sent on
	source source       // of the response
}

// begin takes the server's current state for the next queries.
func (r *responder) begin(s *Server) {
	r.Now = time.Now()
	r.Clients = s.clientsNow()
	r.saved = s.saved.Load()
	r.near = s.nearby.prefixes.Load()
	r.routes = s.routes.Load()
}

// respond writes the answer to a packet into out, which takes 1232 bytes, and
// returns its length. 0: the chain has to answer.
func (r *responder) respond(t *table, msg, out []byte) int {
	r.relay = nil
	if !r.Read(msg) || !isPacked(r.Type) {
		return 0
	}
	b := t.only
	if b == nil {
		b = t.match(r.Name)
	}
	if b == nil || b.plan == nil {
		return 0
	}
	if b.private && !isNear(r.near, r.Client) || r.routes != nil && r.routes.has(r.Name) {
		return 0
	}
	r.Out, r.table, r.block, r.plan = out, t, b, b.plan
	if !r.Limit(b.bufsize) || r.EDNS && r.saved { // then the answer has an extended error
		return 0
	}
	r.RA, r.Rotate, r.Nearest = b.recurse, b.plan.rotate, b.nearest
	n := r.follow()
	if n == 0 {
		return 0
	}
	return r.Finish(n)
}

// follow takes the steps of the plan.
func (r *responder) follow() int {
	if r.plan.search != nil && r.plan.search.Claims(&r.Writer) {
		return 0
	}
	for i := range r.plan.steps {
		s := &r.plan.steps[i]
		if s.Filter != nil {
			if n, v := s.Block(&r.Writer); v != plugin.Next {
				return r.answered(n, v, byBlocklist)
			}
			continue
		}
		if s.Responder == nil {
			if !s.Skips(r.Name, r.Type) {
				return 0
			}
			continue
		}
		if n, v := s.Respond(&r.Writer); v != plugin.Next {
			return r.answered(n, v, byCluster)
		}
	}
	if r.diverted() {
		return 0
	}
	if r.plan.cache != nil {
		if plugin.Holds(r.plan.behind, r.Name) {
			return 0
		}
		if n, v := r.plan.cache.Respond(&r.Writer); v != plugin.Next {
			return r.answered(n, v, byCache)
		}
	}
	n, further := r.complete()
	i := slices.IndexFunc(r.plan.relays, func(p plugin.Relay) bool { return p.Forwards(r.Name) })
	if !further && i >= 0 {
		r.relay = r.plan.relays[i]
	}
	return r.accept(n, bySearch)
}

// diverted reports whether the client has other upstreams than those of the cached and relayed answers.
func (r *responder) diverted() bool {
	return r.block.router != nil && r.block.router.Diverts(r.Client.Unmap(), r.table.addr.Addr())
}

// answered accepts an answer of n bytes, or puts in its place what the search
// path leads to.
func (r *responder) answered(n int, v plugin.Verdict, by source) int {
	if v == plugin.Denied {
		if m, further := r.complete(); further && by == byBlocklist {
			return 0 // m was found for a client without that rule
		} else if further && r.diverted() {
			return 0 // m was found by other upstreams
		} else if further {
			return r.accept(m, bySearch)
		}
	}
	return r.accept(n, by)
}

// accept notes the source of a response of n bytes and returns n, or 0 if the chain has to answer.
func (r *responder) accept(n int, by source) int {
	if !r.plan.passes(&r.Writer, n) {
		return 0
	}
	r.source = by
	return n
}

// complete asks the search path for more than a name without an address.
func (r *responder) complete() (n int, further bool) {
	if r.plan.search == nil {
		return 0, false
	}
	return r.plan.search.Complete(&r.Writer, r)
}

// Expect implements plugin.Expecter.
func (r *responder) Expect(name string) plugin.Verdict {
	if r.table.only == nil && r.table.match(name) != r.block {
		return plugin.ToChain
	}
	for i := range r.plan.steps {
		s := &r.plan.steps[i]
		if s.Responder == nil {
			if s.Bystander != nil && !s.Skips(name, r.Type) {
				return plugin.ToChain
			}
			continue
		}
		if v := s.Responder.Expect(name); v != plugin.Next {
			return v
		}
	}
	return plugin.Next
}

// prefetchFrom is the size of a batch from which on looking ahead pays.
const prefetchFrom = 4

// lookAhead reads the names of n questions and has them looked up together.
func (r *responder) lookAhead(t *table, n int, msg func(i int) []byte) (ahead bool) {
	if n < prefetchFrom || t.only == nil || t.only.plan == nil || t.only.plan.prefetch == nil {
		return false
	}
	r.batch.Read(n, msg)
	t.only.plan.prefetch.Prefetch(&r.batch)
	return true
}

// next makes the i-th question of the batch the one in hand.
func (r *responder) next(i int, ahead bool) {
	if r.At, r.Ahead = i, nil; ahead {
		r.Ahead = &r.batch
	}
}

// end is called when a batch is answered.
func (r *responder) end() {
	if r.Ahead = nil; r.batch.Found != nil {
		r.batch.Found.Forget()
	}
}
