// Package bgp announces to routers what a node attracts. It dials its peers, never listens, and learns no routes.
//
//	placement.Attracted ─► Speaker ─┬─► peer ─► session ─► router
//	                           ▲     └─► table.Table ─► the host's BIRD or FRR
//	                         Ready
package bgp

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"nodenet/config"
	"nodenet/internal/base/backoff"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/base/supervise"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/lb/bgp/table"
)

const (
	// readyEvery is how often a new prefix asks Ready.
	readyEvery = 50 * time.Millisecond
	// meetWithin bounds how long a starting node waits to learn which other nodes are alive.
	meetWithin = 5 * time.Second
	// completeWithin bounds how long routers keep the routes of the previous daemon for one that does not get ready.
	completeWithin = time.Minute
)

// Options configure a Speaker. Config, RouterID, Declared, Ready and Changed are required.
type Options struct {
	Config   *config.BGP
	RouterID netip.Addr
	// Restarted is the node's record if a daemon has announced since the boot, so that the kernel still forwards.
	// Otherwise it is nil.
	Restarted *state.Speaker
	// Declared reports whether a view has the records that this daemon writes at its start.
	Declared func(*state.View) bool
	// Ready reports whether this node serves a role as of a revision or a later one. It must not block.
	Ready func(rev uint64, role state.Role) bool
	// Changed is called when Record may have changed. It must not block.
	Changed func()
	Guard   table.Guard // required with Config.Table
	Logger  *slog.Logger
	Part    *supervise.Part
}

// prefixSet is a set of prefixes.
type prefixSet map[netip.Prefix]bool

// plan is the result of a pass. It never changes.
type plan struct {
	prefixes prefixSet
	// complete is set once prefixes has had all that the view asks for. Until then, routes of the previous daemon stay.
	complete bool
	drained  bool
}

// Speaker announces the plan of the newest view. Its methods are safe for concurrent use.
type Speaker struct {
	opt     Options
	started time.Time
	loop    *reconcile.Loop[*state.View]
	peers   []*peer
	table   *table.Table // nil: none
	plan    atomic.Pointer[plan]
	applied atomic.Uint64

	// Only pass uses these.
	wanted   map[netip.Prefix]demand
	declared time.Time // when it first had this daemon's records
	met      bool      // see meet

	complete  chan struct{} // closed with the first complete plan
	withdraws atomic.Bool
	tableDown atomic.Bool
}

// New returns a Speaker that does nothing until Run.
func New(o Options) *Speaker {
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	s := &Speaker{opt: o, started: time.Now(), complete: make(chan struct{})}
	s.plan.Store(&plan{})
	for _, p := range o.Config.Peers {
		s.peers = append(s.peers, newPeer(s, p))
	}
	if o.Config.Table != 0 {
		s.table = &table.Table{ID: o.Config.Table, Guard: o.Guard, Grace: time.Duration(o.Config.RestartTime)}
	}
	s.loop = reconcile.New(reconcile.Options[*state.View]{Name: "bgp", Logger: o.Logger, Part: o.Part, Apply: s.pass})
	return s
}

// Set replaces the view. It never blocks.
func (s *Speaker) Set(v *state.View) { s.loop.Set(v.Rev, v) }

// WithdrawAtEnd makes the end of Run withdraw all routes, because the node will stop forwarding.
func (s *Speaker) WithdrawAtEnd() { s.withdraws.Store(true) }

// Run announces until ctx ends. The routes then stay for the restart time. Run may be called once.
func (s *Speaker) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, p := range s.peers {
		wg.Go(func() { _ = s.opt.Part.Loop(ctx, p.run) }) // run has no error
	}
	err := s.loop.Run(ctx)
	if s.table != nil && s.withdrawsAtEnd() {
		if _, err := s.opt.Guard.Cleanup(); err != nil {
			s.opt.Logger.Error("bgp: flush of the kernel table failed", "err", err)
		}
	}
	return err
}

func (s *Speaker) withdrawsAtEnd() bool { return s.withdraws.Load() || s.opt.Config.RestartTime == 0 }

func (s *Speaker) pass(ctx context.Context, v *state.View, why reconcile.Why) (again time.Duration, err error) {
	self, declared := v.NodeByID(v.Self), s.opt.Declared(v)
	was, now := s.plan.Load(), &plan{prefixes: prefixSet{}, drained: self != nil && self.Drained()}
	if declared && (s.meet(v) || why == reconcile.Changed) {
		s.want(v, self)
	}
	// Only a new prefix waits. The rules of an announced one stay in the kernel while later revisions are pending.
	for p, d := range s.wanted {
		if was.prefixes[p] || s.opt.Ready(d.since, d.role) {
			now.prefixes[p] = true
		}
	}
	waits := len(now.prefixes) < len(s.wanted)
	now.complete = was.complete || s.met && !waits || time.Since(s.started) >= completeWithin
	s.plan.Store(now)
	if now.complete != was.complete {
		close(s.complete)
	}
	if now.complete != was.complete || !maps.Equal(now.prefixes, was.prefixes) {
		for _, p := range s.peers {
			reconcile.Wake(p.wake)
		}
	}
	if s.table != nil && declared { // a daemon that fails during each start must not keep old routes alive
		again, err = reconcile.Until(table.Heartbeat), s.table.Apply(ctx, now.prefixes, now.complete)
		if down := err != nil; s.tableDown.Swap(down) != down {
			s.opt.Changed()
		}
	}
	if waits || !now.complete {
		again = readyEvery
	}
	return again, err
}

// meet reports, once, that the liveness of the other nodes is known. Before that, this node seems cut off from their
// backends, and seems the only one that could announce an address.
func (s *Speaker) meet(v *state.View) bool {
	if s.met {
		return false
	}
	s.declared = cmp.Or(s.declared, time.Now())
	s.met = time.Since(s.declared) >= meetWithin ||
		!slices.ContainsFunc(v.Nodes, func(n state.NodeView) bool { return n.State == state.Unknown && n.Serving() && !n.Self })
	return s.met
}

// demand is the view's request for a prefix.
type demand struct {
	since uint64     // revision
	role  state.Role // of an external address, else zero
}

func (s *Speaker) want(v *state.View, self *state.NodeView) {
	wanted := map[netip.Prefix]demand{}
	if self != nil && !self.Left {
		for _, a := range placement.Attracted(v, self) {
			if a.Method == placement.ByBGP && a.Active && (s.met || a.Kind == placement.AttractsPods) {
				d := demand{since: cmp.Or(s.wanted[a.Prefix].since, v.Rev)}
				if a.Address != nil {
					d.role = a.Address.Role
				}
				wanted[a.Prefix] = d
			}
		}
	}
	s.wanted = wanted
}

// Applied returns the newest revision whose withdrawals have been sent to all routers, and have left the table.
func (s *Speaker) Applied() uint64 {
	rev := s.loop.Status().Applied
	now := s.plan.Load() // of that revision or a later one
	if s.table != nil && now.drained && !now.complete ||
		slices.ContainsFunc(s.peers, func(p *peer) bool { return p.owesWithdrawal(now) }) {
		return s.applied.Load()
	}
	s.applied.Store(rev)
	return rev
}

// Wait returns once Applied has reached a revision, or with ctx's error.
func (s *Speaker) Wait(ctx context.Context, rev uint64) error {
	err := s.loop.Wait(ctx, rev)
	retries := backoff.Policy{First: time.Millisecond, Most: readyEvery}
	for wait := retries.First; err == nil && s.Applied() < rev; wait = retries.Next(wait) {
		backoff.Sleep(ctx, wait)
		err = ctx.Err()
	}
	return err
}

// Record returns the part of the node's record from which all nodes derive the plan.
func (s *Speaker) Record() *state.Speaker {
	c, inTable := s.opt.Config, s.table != nil && !s.tableDown.Load()
	r := &state.Speaker{Networks: c.Networks, Addrs: c.Addresses, Services: c.ServiceRange, Up4: inTable, Up6: inTable}
	for _, all := range []netip.Addr{netip.IPv4Unspecified(), netip.IPv6Unspecified()} {
		if len(c.Addresses) == 0 && !c.NoAddresses && c.Carries(all) {
			r.Addrs = append(r.Addrs, netip.PrefixFrom(all, 0))
		}
	}
	for _, p := range s.peers {
		if p.holdsRoutes() {
			r.Up4, r.Up6 = r.Up4 || p.Addr.Is4(), r.Up6 || p.Addr.Is6()
		}
	}
	return r
}
