// Package forward sends questions on to other servers.
//
//	chain ── Serve ──► race ──► upstream ──► pool of UDP sockets, or TCP, TLS, HTTPS
//	                                            ▲                        ▲
//	receive loop ── Relay ──────────────────────┴────────────────────────┘
package forward

import (
	"context"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/packed"
	"nodenet/spec"
)

const plainPort = 53

// Limits of forwarding.
const (
	forwardTimeout     = 5 * time.Second // of a query, all attempts; glibc gives up then
	longestWait        = 2 * time.Second // for one upstream until the next is asked, without read_timeout
	maxConcurrent      = 1 << 20
	maxIdle            = 1 << 16
	probeTimeout       = 2 * time.Second
	maxTargets         = 15
	refreshEvery       = 5 * time.Second
	loopRetest         = 30 * time.Second
	defaultConcurrent  = 4096 // queries in flight of one directive
	defaultIdle        = 16   // TCP connections kept to one upstream
	defaultMaxFails    = 2
	defaultExpire      = 10 * time.Second
	defaultHealthCheck = 500 * time.Millisecond
)

// policy is the order in which upstreams are asked.
type policy uint8

const (
	policyRandom policy = iota
	policyRoundRobin
	policySequential
)

// Forward is one directive.
type Forward struct {
	from       string       // the first of zones
	zones      plugin.Zones // several for a prefix such as a /22
	to         []target
	bootstrap  []netip.AddrPort // resolve the host names in to; empty: see bootstrapFor
	except     plugin.Zones
	forceTCP   bool
	preferUDP  bool
	expire     time.Duration
	maxFails   uint32
	policy     policy
	every      time.Duration // health probes of an upstream that is down
	concurrent int64
	failover   []int // codes after which the next upstream is asked
	next       []int // codes after which the next directive is asked
	nextNodata bool  // also after an answer without data
	failfast   bool  // fail at once when all upstreams are down
	attempts   int   // upstreams that one query may ask; 0: all
	dial       dialOptions
	probeName  string        // of health probes
	probeNoRec bool          // they do not ask for recursion
	rebind     *rebindFilter // nil: off

	env       plugin.Env
	metrics   metrics
	cache     plugin.Cache // that keeps relayed answers; nil: none
	loop      prober       // nil: `loop` is not given
	host      hostFiles
	upstreams atomic.Pointer[[]*upstream] // of the default route
	routes    atomic.Pointer[routes]
	hosts     map[string]*host // by name; immutable after Attach
	starting  atomic.Int32     // hosts whose first lookup has not ended
	inflight  atomic.Int64
	turn      atomic.Uint32
	flushed   atomic.Pointer[time.Time] // see FlushName; nil: never
	mu        sync.Mutex                // held by refresh
	named     map[string][]netip.Addr   // servers, by the file that names them; refresh's
	wake      chan struct{}             // capacity 1: an upstream went down
	probes    sync.WaitGroup
	cached    []target // whose responses the cache has; refresh's

	timeServers func() []string // see clock.go
	timeLookups sync.Map        // queryKey → true

	onSiteQueries sync.Map // queryKey → true, while the query is in flight; see isEcho
}

// target is one TO: an address, a host name, or a file like resolv.conf. That of an upstream always has an address.
type target struct {
	addr   netip.AddrPort // of a host that is not resolved, only the port
	host   string
	file   string
	stub   bool   // of systemd-resolved, as a file names it
	secure bool   // DNS over TLS or HTTPS
	name   string // of the server's certificate; empty: see serverName
	path   string // of DNS over HTTPS; may be secret
}

// String is the target as a Nodefile has it, without secrets.
func (t target) String() string {
	u := spec.Upstream{Addr: t.addr.Addr(), Host: t.host, Port: t.addr.Port(), Path: t.path}
	switch {
	case t.file != "":
		return t.file
	case t.path != "":
		u.Scheme = "https"
	case t.host == "" && t.secure:
		return "tls://" + t.addr.String()
	case t.host == "":
		return t.addr.String()
	case t.secure:
		u.Scheme = "tls"
	}
	if t.host != "" {
		u.Addr = netip.Addr{}
	}
	return u.String()
}

// Attach implements plugin.Attacher.
func (f *Forward) Attach(e plugin.Env) {
	f.env, f.metrics = e, newMetrics(e.Registry)
	for _, n := range e.Plugins {
		switch p := n.Plugin.(type) {
		case prober:
			f.loop = p
		case plugin.Cache:
			f.cache = p
		}
	}
	if all := slices.Collect(plugin.Select[*Forward](e.Plugins)); len(all) > 0 && all[len(all)-1] == f {
		f.next, f.nextNodata = nil, false // they lead only to another `forward`
	}
	f.dial.latestTime = e.LatestTime
	f.timeServers = sync.OnceValue(func() []string { return timeServers(timeFiles) })
	f.attachHosts()
	f.upstreams.Store(new([]*upstream))
	f.routes.Store(new(routes))
	f.refresh()
}

// From returns the zone whose names are forwarded.
func (f *Forward) From() string { return f.from }

// Forwarded returns all zones whose names are forwarded.
func (f *Forward) Forwarded() plugin.Zones { return f.zones }

// TakesAll reports whether no name of some zones goes on to the next directive.
func (f *Forward) TakesAll(zones plugin.Zones) bool {
	return len(f.except)+len(f.next) == 0 && !f.nextNodata && f.zones.Cover(zones)
}

// Loopback returns the upstreams that are written as loopback addresses.
func (f *Forward) Loopback() (addrs []netip.AddrPort) {
	for _, t := range f.to {
		if t.addr.Addr().IsLoopback() {
			addrs = append(addrs, t.addr)
		}
	}
	return addrs
}

// order returns the upstreams in the order to try: usable ones, those that fail
// but may only be slow, and those that are down. When all are, one of them may be
// back.
func (f *Forward) order(all []*upstream) []*upstream {
	first := f.start(len(all))
	var ranks [3][]*upstream
	for i := range all {
		u := all[(first+i)%len(all)]
		switch {
		case f.isOwn(u.addr):
		case u.down.Load():
			ranks[2] = append(ranks[2], u)
		case f.failing(u):
			ranks[1] = append(ranks[1], u)
		default:
			ranks[0] = append(ranks[0], u)
		}
	}
	if f.failfast && len(ranks[0])+len(ranks[1]) == 0 {
		return nil
	}
	return slices.Concat(ranks[:]...)
}

// start is where the policy begins in a list of n upstreams.
func (f *Forward) start(n int) int {
	switch {
	case n < 2:
	case f.policy == policyRandom:
		return rand.IntN(n)
	case f.policy == policyRoundRobin:
		return int(f.turn.Add(1) % uint32(n))
	}
	return 0
}

// patience is how long an upstream has for its answer until the next one is asked as well. Servers in a fixed order
// may know different names, so the first one keeps its turn however fast it usually is, if there are others.
func (f *Forward) patience(u *upstream, others bool) time.Duration {
	switch {
	case f.dial.readTimeout > 0:
		return f.dial.readTimeout
	case f.policy == policySequential && others:
		return longestWait
	}
	return u.overdue()
}

// timeout ends a query with all its attempts. After a long read_timeout it leaves time for another upstream.
func (f *Forward) timeout() time.Duration { return max(forwardTimeout, f.dial.readTimeout+longestWait) }

// Serve implements plugin.Plugin.
func (f *Forward) Serve(ctx context.Context, q *plugin.Query, next plugin.Handler) (*wire.Msg, error) {
	if !f.Forwards(q.Name) || q.OnSite && !f.HasOnSite() {
		return next(ctx, q)
	}
	if q.OnSite {
		echo, done := f.isEcho(q)
		if echo {
			return nil, nil // `local` denies it
		}
		defer done()
	}
	q.Source = "forward"
	if q.Confined != nil && q.Confined(ctx) { // after REFUSED or SERVFAIL, a runtime's resolver would try its next server
		q.Explain(wire.ExtendedErrorCodeProhibited, "the client is on an internal network")
		return plugin.Refusal(wire.RcodeNameError), nil
	}
	if q.Route == plugin.RouteClient && (q.Resolver.Exclusive || f.ReadsHost()) || q.IsGuarded() {
		q.Own = q.Route != plugin.RouteClient // the cache is for all clients
		return f.rebind.apply(q, cleaned(q.Resolver.Exchange(ctx, upstreamQuery(q)))), nil
	}
	if f.isReturned(q) {
		q.Own = true // not for the cache
		q.Record(plugin.Step{Plugin: "forward", Decision: "not sent back to the upstream that asks"})
		return plugin.Refusal(wire.RcodeNameError), nil
	}
	if f.inflight.Add(1) > f.concurrent {
		f.inflight.Add(-1)
		f.metrics.shed.Inc()
		q.Explain(wire.ExtendedErrorCodeOther, "too many queries in flight")
		return plugin.Refusal(wire.RcodeRefused), nil
	}
	defer f.inflight.Add(-1)
	begin := time.Now()
	t, _ := ctx.Value(attemptKey{}).(*attempt)
	if t != nil && (t.by != f || t.name != q.Name || t.qtype != q.Type || t.used.Swap(true)) {
		t = nil
	}
	if t != nil {
		begin = t.start
	}
	if t != nil && (t.msg != nil || t.pending != nil) && f.flushedSince(t.start) {
		t = nil // the cache would take its response for one to a query that began now
	}
	limited, cancel := context.WithDeadline(ctx, begin.Add(f.timeout()))
	defer cancel()
	f.awaitHosts(limited, q.Name)
	list := f.orderFor(q)
	if len(list) > 0 && list[0].stub && isMulticast(q.Name, q.Type) {
		return f.besideStub(limited, q, list), nil
	}
	if t != nil { // it is where the receive loop began
		list = slices.Insert(slices.DeleteFunc(list, func(u *upstream) bool { return u == t.up }), 0, t.up)
	}
	if len(list) == 0 {
		why := "no upstream: " + f.targets() + " names no server outside of this node"
		if slices.ContainsFunc(*f.upstreams.Load(), func(u *upstream) bool { return u.down.Load() }) {
			why = "all upstreams are down: " + f.targets()
		} else if f.unresolved() {
			why = "the names of the upstreams are not resolved: " + f.targets()
		}
		q.Explain(wire.ExtendedErrorCodeNoReachableAuthority, why)
		return plugin.Refusal(wire.RcodeServerFailure), nil
	}
	if f.attempts > 0 {
		list = list[:min(f.attempts, len(list))]
	}
	r, err := f.race(limited, q, list, t)
	if r == nil {
		if m := f.timeServerAddrs(limited, q, list); m != nil {
			return m, nil
		}
		q.Explain(wire.ExtendedErrorCodeNoReachableAuthority, err.Error())
		return nil, err
	}
	if hasHostLoopback(q, r) && slices.ContainsFunc(list, func(u *upstream) bool { return u.stub }) {
		r = f.behindStub(limited, q)
	}
	if slices.Contains(f.next, r.Rcode) || f.nextNodata && r.Rcode == wire.RcodeSuccess && len(r.Answer) == 0 {
		if m, err := next(ctx, q); m != nil || err != nil {
			return m, err
		}
	}
	return f.rebind.apply(q, cleaned(r)), nil
}

// upstreamQuery is the client's question with an ID and EDNS of our own:
// options belong to one hop (RFC 6891 section 6.1.1), except those that
// `rewrite` asks for.
func upstreamQuery(q *plugin.Query) *wire.Msg {
	m := &wire.Msg{Question: slices.Clone(q.Msg.Question)}
	m.Id = wire.Id()
	m.RecursionDesired = q.Msg.RecursionDesired
	m.CheckingDisabled = q.Msg.CheckingDisabled
	m.AuthenticatedData = true // clients may ask for it, RFC 6840 section 5.7
	m.SetEdns0(packed.Bufsize, q.DO)
	opt := m.IsEdns0()
	opt.Option = append(opt.Option, q.Options...)
	return m
}

// cleaned strips the records of the hop to the upstream.
func cleaned(r *wire.Msg) *wire.Msg {
	m := &wire.Msg{Answer: r.Answer, Ns: r.Ns}
	m.Rcode = r.Rcode
	m.AuthenticatedData = r.AuthenticatedData
	for _, rr := range r.Extra {
		if t := rr.Header().Rrtype; t != wire.TypeOPT && t != wire.TypeTSIG {
			m.Extra = append(m.Extra, rr)
		}
	}
	return m
}
