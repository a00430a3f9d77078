package floating

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/paths/lan"
	"nodenet/internal/paths/neighbor"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

// startRounds is how long the checks of a new daemon may take to find a fault again.
const startRounds = 15

// Faults keeps state.Node.Fitness up to date. It runs one round of checks a second while this node competes with
// another for an external address, and has no timer otherwise. Times are counted in rounds, so they stretch when the
// daemon is late. It is safe for concurrent use.
//
//	sensors ─► observation (does it fail, is another candidate better?) ─► penalty ─► record ─► elections
type Faults struct {
	controller.Env
	wake chan struct{}
	lans lan.Sensors

	mu            sync.Mutex
	conntrackFull *bool // nil: not known yet

	// These are Run's own.
	round    int
	stored   state.Fitness // at the start
	verdicts map[checkID]*verdict
	failed   map[state.NodeID]int // the last round in which the path to each failed
	view     *state.View          // of contests
	contests []placement.Contest
}

// NewFaults returns Faults that do nothing until Run.
func NewFaults(env controller.Env, budget *neighbor.Budget) *Faults {
	return &Faults{Env: env, wake: make(chan struct{}, 1), verdicts: map[checkID]*verdict{},
		failed: map[state.NodeID]int{},
		lans:   lan.Sensors{Log: env.Log, NewWire: func() lan.Wire { return lan.HostWire(budget) }}}
}

// Record returns the part of the stored record, so that a restart moves no address.
func (f *Faults) Record() state.Fitness {
	if self, ok := state.Lookup[state.Node](f.Store.Snapshot(), state.SelfID(f.Self)); ok {
		return self.Fitness
	}
	return state.Fitness{}
}

// SetLinks replaces the host's links. It must see each loss of a carrier.
func (f *Faults) SetLinks(links []neighbor.Link) { f.lans.SetLinks(links) }

// SetConntrackFull takes the result of a look at the conntrack table.
func (f *Faults) SetConntrackFull(full bool) {
	f.mu.Lock()
	changed := f.conntrackFull == nil || *f.conntrackFull != full
	f.conntrackFull = &full
	f.mu.Unlock()
	if changed {
		f.Wake()
	}
}

// Wake makes Run look whether this node has become a candidate.
func (f *Faults) Wake() { reconcile.Wake(f.wake) }

// Run keeps the record up to date until ctx ends.
func (f *Faults) Run(ctx context.Context) error {
	if !f.Begin(ctx) {
		return nil
	}
	defer f.lans.Close()
	f.resume(f.Record())
	for {
		next := reconcile.Next(checkEvery)
		err := f.pass(ctx)
		if err != nil && ctx.Err() == nil {
			f.Log.Warn("faults not written to the node's record", "err", err)
		}
		var due <-chan time.Time
		wake := f.wake
		if err != nil || len(f.contests) > 0 || len(f.verdicts) > 0 {
			due = reconcile.CheckAt(next, checkEvery)
			wake = nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-due:
		case <-wake:
		}
	}
}

// checkID is a state.FitnessCheck with only its kind and scope.
type checkID state.FitnessCheck

func idOf(c *state.FitnessCheck) checkID { return checkID{Kind: c.Kind, Scope: c.Scope} }

func (f *Faults) resume(stored state.Fitness) {
	f.stored = stored
	for _, c := range stored.Checks {
		f.verdicts[idOf(&c)] = resume(c)
	}
	f.lans.Resume(stored.Checks)
}

// pass runs one round, and writes its result.
func (f *Faults) pass(ctx context.Context) error {
	before := f.compare(f.Store.Snapshot().View())
	f.lans.Observe(ctx, before.v, before.contests)
	if ctx.Err() != nil {
		return nil
	}
	now := f.conclude(f.compare(f.Store.Snapshot().View())) // the probes took a while
	return f.Ensure(ctx, func(sn *state.Snapshot) []state.Op {
		self, ok := state.Lookup[state.Node](sn, state.SelfID(f.Self))
		if !ok || self.Left || self.Fitness.Equal(&now) {
			return nil
		}
		next := *self
		next.Fitness = now
		return []state.Op{state.Put(state.Owner, state.KindNode, "self", next)}
	})
}

// conclude ends a round, and returns the part of the record.
func (f *Faults) conclude(c *comparison) state.Fitness {
	f.round++
	now := state.Fitness{ConntrackFull: f.isConntrackFull(), BadPaths: f.badPaths(c)}
	observations := c.paths(now.BadPaths)
	for _, l := range f.lans.Observations() {
		observations = append(observations, c.lan(&l)...)
	}
	if now.ConntrackFull && len(c.contests) > 0 {
		observations = append(observations, c.conntrack())
	}
	now.Checks = f.judge(observations)
	return now
}

func (f *Faults) compare(v *state.View) *comparison {
	if v != f.view {
		f.view = v
		f.contests = placement.Contests(v)
	}
	return &comparison{v: f.view, contests: f.contests}
}

func (f *Faults) isConntrackFull() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return *cmp.Or(f.conntrackFull, &f.stored.ConntrackFull)
}

// judge advances all verdicts, and returns the checks for the record. A check without an observation passes.
func (f *Faults) judge(observations []observation) (checks []state.FitnessCheck) {
	observed := map[checkID]observation{}
	for _, o := range observations {
		id := idOf(&o.FitnessCheck)
		observed[id] = o
		if f.verdicts[id] == nil {
			f.verdicts[id] = resume(o.FitnessCheck)
		}
	}
	for id, v := range f.verdicts {
		o, ok := observed[id]
		if !ok {
			o.FitnessCheck = state.FitnessCheck{Uplink: v.Uplink, Result: state.CheckPasses}
		}
		was := v.Penalty
		v.step(o, f.round <= startRounds && slices.ContainsFunc(f.stored.Checks, func(c state.FitnessCheck) bool {
			return idOf(&c) == id
		}))
		f.logChange(was, v)
		if ok || v.Penalty > state.PenaltyNone {
			checks = append(checks, v.published())
		}
	}
	maps.DeleteFunc(f.verdicts, func(id checkID, v *verdict) bool {
		_, ok := observed[id]
		return !ok && !v.damper.Tripped()
	})
	slices.SortFunc(checks, func(a, b state.FitnessCheck) int {
		return cmp.Or(cmp.Compare(b.Penalty, a.Penalty), a.Scope.Compare(b.Scope), cmp.Compare(a.Kind, b.Kind))
	})
	return checks[:min(len(checks), state.MaxFitnessChecks)]
}

func (f *Faults) logChange(was state.Penalty, v *verdict) {
	switch {
	case was < state.PenaltyFading && v.Penalty == state.PenaltyConfirmed:
		f.Log.Warn("external addresses are left to other nodes", "fault", describe(&v.FitnessCheck))
	case was == state.PenaltyQuiet && v.Penalty < was:
		f.Log.Info("the quiet period after a fault is over", "fault", describe(&v.FitnessCheck))
	}
}
