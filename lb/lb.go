// Package lb balances services, opens node ports and published ports, and
// masquerades what leaves the cluster, all in the kernel's nftables.
//
// A packet's path; a box is a chain of table inet nodenet:
//
//	in ─► raw ─► dispatch ┬─ VIP ──────► vip ─► lb-N ─► DNAT ┐
//	      (no    (−100)   ├─ own addr ─► host ─► np-N ─► DNAT ├─► guard ─► route ─► post ─► out
//	      track)          └─ else ─────────────────────────── ┘   (−90)            (masquerade)
//	                                                           refuse, drop
//
// Services are data, not chains: map svc holds how many slots a service has,
// map eps holds the slots, and chain lb-N picks one of N at random. Adding a
// backend is one element of each, in time that does not depend on how many
// services there are (a verdict map would validate the whole table again). What
// else a service has (clients that keep their backends, sources, other
// ways to choose a slot) is in its class, and the class leads to another chain.
//
// Table bridge nodenet lifts the replies of local backends into the IP stack
// when the client sits on the same bridge. Tables inet and bridge
// nodenet-hold keep flows alive and policies in force while somebody's flush of all rules is repaired.
//
// Package nft is the language of the rules, hostfw deals with other programs' firewalls, and loopback serves
// published ports on 127.0.0.1.
//
// What the kernel has is kept in an index, service by service, so that a change
// costs what changed; at the start, and when networks change, everything is
// looked at.
//
//	state.View ─► Since ─► the services that changed ─► index ─► elements ─► one transaction
//	          └─► all ─► Table ─► diff with what the kernel has ────────┘
package lb

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"nodenet/internal/base/fdstore"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/base/supervise"
	"nodenet/internal/state"
	"nodenet/lb/flowcache"
	"nodenet/lb/hostfw"
	"nodenet/lb/loopback"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// Options configure an LB. The zero value works in a process that may
// administer its network namespace.
type Options struct {
	Kernel    nft.Kernel       // nil: the kernel's nftables, see OpenKernel
	Conntrack Conntrack        // nil: stale flows are left alone
	Flows     Flows            // nil: flows that a policy denies are left alone
	Loopback  loopback.IO      // nil: the process's network namespace
	Keeper    *fdstore.Sockets // nil: what is published on loopback ends with Run
	Logger    *slog.Logger
	Registry  prometheus.Registerer // nil: no metrics
	Part      *supervise.Part       // starts the loop again after a panic; nil: none does
	// Abort ends the connections of the host itself to some peers. Nil: they are left alone.
	Abort func(gone func(peer netip.Addr) bool) error
	// Moved is called when the workload behind a port sends from another MAC or address than
	// its own. Nil: it is not called.
	Moved func(hostIf string)
	// Host describes the host for the containers on bridges of their runtimes. Nil: they get no rules.
	Host func() (hostfw.Host, error)
	// Admits judges each IPv6 client of a port that is relayed to an IPv4 target. Nil: none passes.
	Admits loopback.Admits
	// Replacing is called before and after whole tables are programmed, as after a flush. Nil: it is not called.
	Replacing func()
	// SlowPath makes every packet pass all chains: there is no flowtable and no flow cache, and tunnels are tracked.
	SlowPath bool
	// Cache configures the flow cache. New sets its Logger, Part and Counted.
	Cache flowcache.Options
}

// desired is what a table is derived from.
type desired struct {
	v *state.View
	l Local
}

// LB keeps the kernel equal to the newest view. All methods are safe for
// concurrent use.
type LB struct {
	*hostfw.Keeper // other programs' firewalls; Run checks them

	opt      Options
	log      *slog.Logger
	m        *metrics
	loop     *reconcile.Loop[*desired]
	loopback *loopback.Proxy
	watch    *nft.Watch // nil: Options.Kernel is not the kernel, and is looked at on each tick
	hold     *hold      // nil: `flush ruleset` may end flows
	guard    *nft.Conn  // lists strangers; nil as watch
	flows    *flows     // nil: no connection skips the IP stack
	cache    *flowcache.Cache
	meter    meter
	denials  denials
	refusals refusalReport
	news     chan struct{} // records or ports have changed; see awaitStrangers

	selfChecks chan chan<- error // see SelfCheck

	applying  sync.Mutex // held while the tables change
	attempted *desired   // by the last change

	mu        sync.Mutex
	desired   *desired
	sizes     [2]int     // services and backends of the newest table
	warnings  []string   // of the index; never changed in place
	changed   time.Time  // when the kernel was last changed
	strangers []stranger // newest ones
	ended     time.Time  // when flows were ended last; zero: all are forgotten
	filtered  filterState

	// Owned by Run.
	index    *index         // as the kernel is; nil: unknown, observe first
	applied  *state.View    // the last one that reached the kernel
	judged   *state.View    // the last one whose filters did
	expected uint32         // generation of the ruleset after our last transaction, unless others came between
	listed   uint32         // generation at which our rules were last listed and found intact
	checked  uint32         // expected when checkFirewalls began last
	gated    netip.Prefix   // the tunnel addresses then
	shared   hostfw.Devices // the host's bridges and the backends outside then
	told     bool           // a transaction of ours set expected, and the watch reports it like any other
	compared time.Time      // when the index was compared with one from scratch

	scans      scanBudget           // for stale flows
	unscanned  map[Target]*Frontend // the ports that wait for it
	rebalances scanBudget           // for unanswered flows
	unbalanced map[Target]bool      // the ports that wait for it

	others    otherRules
	cacheOff  bool       // see keepCacheOff
	followUps []followUp // oldest first
	inherited inherited
	saved     *[]*spec.Policy // at the start, until the first sync
	lapsed    bool            // the kernel was without our filters, and the flows of that time are not checked yet
}

const (
	manyOps    = 256              // in one transaction: see transact
	checkEvery = 10 * time.Minute // how often the index is compared with one from scratch
)

// New opens the kernel's nftables and returns an LB that does nothing until
// Run. With Options.Kernel nil it needs CAP_NET_ADMIN, and the network
// namespace is the calling thread's.
func New(o Options) (*LB, error) {
	b := &LB{opt: o, log: o.Logger, news: make(chan struct{}, 1), selfChecks: make(chan chan<- error, 1)}
	if b.log == nil {
		b.log = slog.New(slog.DiscardHandler)
	}
	b.loop = reconcile.New(reconcile.Options[*desired]{
		Name: "nftables", Logger: b.log, Part: o.Part, Apply: b.pass, Reset: func() { b.index = nil }, Fix: fixFor,
		Urgent: withdraws,
	})
	b.Keeper = hostfw.New(hostfw.Options{Logger: b.log, Host: o.Host, Traffic: b.traffic, Wake: b.loop.Wake})
	var denied func() (map[string]uint64, error)
	if o.Kernel == nil {
		k, err := nft.OpenKernel()
		if err != nil {
			return nil, err
		}
		b.opt.Kernel = k
		denied = b.denials.sums
		b.meter.read = readUsage
		b.refusals.read = readRefused
		if b.watch, err = nft.OpenWatch(b.loop.Wake); err != nil {
			_ = k.Close()
			return nil, err
		}
		if b.guard, err = nft.Open(); err != nil {
			b.watch.Close()
			_ = k.Close()
			return nil, err
		}
		if err := b.denials.open(); err != nil {
			b.watch.Close()
			return nil, errors.Join(err, b.guard.Close(), k.Close())
		}
		if b.hold, err = openHold(); err != nil {
			b.log.Debug("translated TCP flows may be reset when another program flushes all rules", "err", err)
		} else if !o.SlowPath {
			b.flows = openFlows()
		}
	}
	o.Cache.Logger = b.log
	o.Cache.Part = o.Part
	o.Cache.Counted = b.meter.addCached
	b.cache = flowcache.New(o.Cache)
	b.meter.refresh = b.cache.Count
	b.m = newMetrics(o.Registry, denied)
	if o.Registry != nil {
		o.Registry.MustRegister(&b.meter)
	}
	b.loopback = loopback.New(b.log, o.Loopback, o.Keeper)
	b.loopback.Admits = o.Admits
	return b, nil
}

// Set replaces the view to balance by. It never blocks. Applying it costs as much
// as it differs from the view before; the first one, and those with other settings
// of the host or of networks, cost a walk over everything.
func (b *LB) Set(v *state.View, l Local) {
	l.held, l.loopback = b.hold != nil, b.loopback
	want := &desired{v, l}
	b.mu.Lock()
	if was := b.desired; was == nil || was.v.Rev != v.Rev || len(was.l.Guests.Ports) != len(l.Guests.Ports) {
		reconcile.Wake(b.news)
	}
	b.desired = want
	b.mu.Unlock()
	b.loop.Set(v.Rev, want)
}

// Wait returns once the kernel holds a revision, or with ctx's error.
func (b *LB) Wait(ctx context.Context, rev uint64) error { return b.loop.Wait(ctx, rev) }

// Run applies tables until ctx ends, then closes the loopback listeners, or
// leaves them to the next process, and returns nil. The kernel keeps what it has. Run may be called once.
func (b *LB) Run(ctx context.Context) error {
	defer b.loopback.Close()
	if b.watch != nil {
		defer b.opt.Kernel.Close()
		defer b.denials.close()
		defer b.hold.close()
		defer b.flows.close()
		var reading sync.WaitGroup
		reading.Go(b.watch.Read)
		reading.Go(func() { b.watchStrangers(ctx) })
		reading.Go(func() { b.watchLegacy(ctx) })
		reading.Go(func() { _ = b.cache.Run(ctx) }) // it ends without an error
		defer reading.Wait()
		defer b.watch.Close()
	}
	return b.loop.Run(ctx)
}

// StopCache ends the flow cache. Run does so too, but that would lengthen the gap of a restart.
func (b *LB) StopCache() { b.cache.Stop() }

// pass makes the kernel hold what is wanted, if anything may have changed.
func (b *LB) pass(_ context.Context, want *desired, why reconcile.Why) (again time.Duration, err error) {
	want = &desired{want.v, want.l}
	complete := false
	defer func() { // also after a panic
		if !complete {
			b.failClosed(want)
		}
	}()
	first := b.compared.IsZero()
	b.serveSelfCheck()
	b.lookAtOthers(why)
	want.l.foreignMarks = b.others.Marks || b.others.legacy
	if why == reconcile.Changed || b.index == nil || b.index.base.foreignMarks != want.l.foreignMarks || !b.verify(why) {
		if err := b.apply(want); err != nil {
			return 0, err
		}
	}
	if first {
		b.compared = time.Now()
	}
	// Also after a pass for a new view: it may have come between another program's change and its notice.
	others := b.expected != b.checked && b.watch.Reshaped(b.checked) && b.watch.Interfered(b.checked)
	shared := sharedBridges(want)
	shared.Outside, shared.Spans = b.index.outside.list(), spans(want)
	if b.Due() || first || why == reconcile.Tick || others || b.gated != b.index.base.gate.tunnels ||
		!reflect.DeepEqual(shared, b.shared) {
		b.checked, b.gated, b.shared = b.expected, b.index.base.gate.tunnels, shared
		b.checkFirewalls()
	}
	b.keepFlows(why)
	due := []time.Duration{b.loopback.Tend(time.Now()), b.forgetLater(&want.l), b.followUp(&want.l),
		b.forgetEnded(want.l.Marks), b.Again()}
	for _, d := range due {
		if d > 0 && (again == 0 || d < again) {
			again = d
		}
	}
	complete = true
	b.setFilterState(filterState{loaded: true, rev: want.v.Rev})
	return again, nil
}

// verify reports whether the kernel still equals the index. If not, it drops the
// index.
func (b *LB) verify(why reconcile.Why) bool {
	if why == reconcile.Woken && b.watch.UpTo(b.expected) {
		return true
	}
	if b.index != nil && b.watch.UpTo(b.expected) && time.Since(b.compared) < checkEvery {
		if g, err := b.opt.Kernel.Generation(); err == nil && g == b.expected {
			return true // the kernel has counted no transaction since ours
		}
	}
	if b.index == nil || !b.intact() {
		b.index = nil
		return false
	}
	if why == reconcile.Woken {
		return true
	}
	if time.Since(b.compared) < checkEvery {
		return true
	}
	if b.compared = time.Now(); b.checkIndex() != nil || b.loopback.Retry() {
		b.index = nil
	}
	return b.index != nil
}

// intact reports whether our tables, chains, rules and sets are still there,
// without listing elements.
func (b *LB) intact() bool {
	before, err := b.opt.Kernel.Generation()
	if err != nil {
		return false
	}
	return b.unchanged(before)
}

// unchanged reports whether what happened up to generation g left our tables
// alone; then g is what is expected.
func (b *LB) unchanged(g uint32) bool {
	by, elements, from := "", false, b.expected
	if b.told && g != from {
		from-- // somebody's transaction may have come just before ours, whose generation is a later one then
	}
	touched, known := b.watch.Between(from, g)
	if from != b.expected && len(touched) == 1 {
		touched = nil // that is ours
	}
	for _, t := range touched {
		by, elements = t.By, elements || t.Elements
	}
	ok, err := true, error(nil)
	switch {
	case elements:
		ok = false
	case known && len(touched) == 0 && g != b.expected:
		// Somebody else's tables alone.
	case !known && b.watch != nil && g != b.expected:
		b.log.Info("notices of nftables are lost or late, comparing all rules")
		return false
	case b.watch != nil && g == b.listed:
		// Each transaction raises the generation.
	default:
		ok, err = sameShape(b.opt.Kernel, b.index.layout.tables)
		if ok && err == nil {
			b.listed = g
		}
	}
	if !ok || err != nil {
		b.log.Warn("nftables rules were changed from outside, restoring them", "by", by, "err", err)
		b.m.repairs.Inc()
		return false
	}
	b.expected, b.told = g, false
	b.watch.Forget(g)
	return true
}

// apply makes the kernel equal to what is wanted, in at most one transaction.
func (b *LB) apply(want *desired) error {
	b.applying.Lock()
	defer b.applying.Unlock()
	b.attempted = want
	start := time.Now()
	k := b.opt.Kernel
	if b.inherited != nil {
		b.index = nil // it lacks the inherited elements
	}
	if b.index != nil {
		// Before the index is changed: until then it is what the kernel should have.
		if g, err := k.Generation(); err == nil && g != b.expected && !b.unchanged(g) {
			b.index = nil
		}
	}
	before := b.expected
	if b.index == nil {
		// Before the tables are listed, so that later changes are noticed.
		g, err := k.Generation()
		if err != nil {
			return fmt.Errorf("read the ruleset's generation: %w", err)
		}
		before = g
	}
	now, ops, stale, err := b.plan(want)
	if err != nil {
		return err
	}
	b.mu.Lock()
	b.sizes = [2]int{now.services, now.backends}
	b.mu.Unlock()
	switch {
	case !ops.Empty():
		if err := b.transact(before, ops); err != nil {
			b.m.applies.WithLabelValues("error").Inc()
			return fmt.Errorf("program nftables (%d operations): %w", ops.Count(), err)
		}
		b.expected = before + 1
		b.watch.Forget(before)
	case b.index == nil:
		b.expected, b.told = before, false // no transaction of ours made that generation
		b.watch.Forget(before)
	}
	took := time.Since(start)
	if err := b.keepHold(now); err != nil {
		return err
	}
	b.recheckFlows(want, now)
	// First, so that clients see the end of a connection: it returns through a flow
	// that is forgotten.
	b.loopback.Set(now.pub.proxied())
	b.forgetReturned(want)
	b.index = now
	b.forget(stale, &want.l)
	b.meter.follow(now)

	b.m.applied.Inc()
	b.m.operations.Add(float64(ops.Count()))
	b.m.seconds.Observe(took.Seconds())
	b.m.services.Set(float64(now.services))
	b.m.backends.Set(float64(now.backends))
	b.m.policies.Set(float64(len(want.v.Policies)))
	isolated, classes := now.pol.counts()
	b.m.isolated.Set(float64(isolated))
	b.m.classes.Set(float64(classes))
	warnings := slices.Concat(b.inherited.warnings(&want.l), now.warnings(), now.pol.warnings())
	b.mu.Lock()
	b.warnings = warnings
	if !ops.Empty() {
		b.changed = time.Now()
	}
	b.mu.Unlock()
	return nil
}

// recheckFlows follows each change of the filters in the kernel.
func (b *LB) recheckFlows(want *desired, now *index) {
	b.recheck(b.judged, now, b.missedPolicies(want) || b.lapsed)
	b.recheckDevices(b.judged, want.v)
	b.recheckVacated(b.judged, want.v)
	b.lapsed = false
	b.judged = want.v
}

// transact applies ops to the ruleset of generation before. While it applies many,
// it does not receive notices: comparing the generation afterwards costs less.
func (b *LB) transact(before uint32, ops nft.Ops) error {
	if len(ops.Replace) > 0 && b.opt.Replacing != nil {
		b.opt.Replacing()
		defer b.opt.Replacing()
	}
	if b.told = ops.Count() < manyOps || !b.watch.Leave(); b.told {
		return b.denials.around(ops, b.opt.Kernel.Apply)
	}
	err := b.denials.around(ops, b.opt.Kernel.Apply)
	if err := b.watch.Join(); err != nil {
		b.log.Warn("changes of nftables from outside are noticed late", "err", err)
	}
	// The kernel counts a transaction before it sends the notices about it. So one
	// that came between has been counted, though half of its notices may be missing.
	if g, gerr := b.opt.Kernel.Generation(); err == nil && gerr == nil && g == before+1 {
		b.watch.Ours(g)
	} else {
		b.watch.Lose()
	}
	return err
}

// plan returns the index for want, the transaction that leads there and the
// flows that become stale. Where it can, it changes the existing index, and
// then only what differs between the two views is looked at.
func (b *LB) plan(want *desired) (*index, nft.Ops, staleFlows, error) {
	if b.index != nil {
		if ops, stale, ok := b.index.follow(want.v, want.l); ok {
			return b.index, ops, stale, nil
		}
	}
	if was := b.index; was != nil {
		now := newIndex(want.v, want.l, was.slots())
		var needed []nft.TableSpec
		now.layout, needed = layOut(now.table().full().Tables)
		return now, changeTables(was.table().Ruleset().Tables, needed), staleBetween(was, now), nil
	}
	have, err := b.opt.Kernel.Observe(true)
	if err != nil {
		return nil, nft.Ops{}, staleFlows{}, fmt.Errorf("list tables nodenet: %w", err)
	}
	had := slotsObserved(have)
	now := newIndex(want.v, want.l, had)
	next := now.table()
	rs := b.withInherited(want, have, next.full(), now.pol)
	now.layout, _ = layOut(rs.Tables)
	ops := diffRuleset(b.opt.Kernel, have, rs)
	b.noteLapse(have, rs)
	return now, ops, everything(&next, had), nil
}

// withInherited returns a complete ruleset with the restrictions that the kernel has to keep. It changes rs.
func (b *LB) withInherited(want *desired, have []nft.Observed, rs nft.Ruleset, pol *policyIndex) nft.Ruleset {
	switch {
	case want.l.Stale && b.judged == nil && b.inherited == nil:
		b.inherited = inherit(have, rs)
	case want.l.Stale:
	case want.l.Unrecorded:
		b.inherited = inheritUnrecorded(have, rs, pol)
	default:
		b.inherited = nil
	}
	return b.inherited.keep(rs)
}

// noteLapse records that flows may have begun without filters.
func (b *LB) noteLapse(have []nft.Observed, rs nft.Ruleset) {
	b.lapsed = b.lapsed || len(have) < len(rs.Tables) && (b.judged == nil || b.hold == nil)
}

// Cleanup deletes the tables inet nodenet and bridge nodenet of the calling
// thread's network namespace and our rules in other firewalls' chains, and
// nothing else. It returns what it deleted;
// tables that are not there are no error.
func Cleanup(ctx context.Context) ([]string, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	k, err := nft.Open()
	if err != nil {
		return nil, err
	}
	defer func() { _ = k.Close() }()
	gone, err := k.DeleteTables("inet", "bridge")
	if err != nil {
		return gone, err
	}
	rules, err := hostfw.Cleanup(k)
	return append(gone, rules...), err
}
