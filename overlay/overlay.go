// Package overlay makes the kernel carry the cluster's networks: a bridge per
// network, one tunnel device or plain routes towards the other nodes, and the
// veth pairs of attachments.
//
//	state.View ─► Derive ─► Plan ─► Set ─► diff(Plan, Observed) ─► Kernel
//	                                             ▲                   │
//	                netlink events, 30 s tick ───┴───── Observe ◄────┘
//
//	workload ──veth── nn-pods (bridge, gateway address)
//	                     │ route 10.244.2.0/24 via 192.168.1.12 dev nv-pods onlink
//	                  nv-pods (tunnel, neighbour + FDB entry per node) ── underlay ── node2
//
// The package is level-triggered: it compares the plan with the kernel and applies
// the difference, so that a second pass or a restart changes nothing. It owns links with the alias
// "nodenet:<network>" and routes with protocol 78, and touches nothing else.
package overlay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"nodenet/internal/base/reconcile"
	"nodenet/internal/base/supervise"
	"nodenet/internal/health"
	"nodenet/overlay/host"
	"nodenet/spec/word"
)

// maxPasses bounds observe-diff-apply rounds within one pass of the loop. The
// kernel may take routes along with an address or a link that goes: the next
// round sees and repairs that.
const maxPasses = 4

// Options of New. The zero value is usable: the real kernel in the network
// namespace of the calling thread, no metrics, no log, no record of sysctls.
type Options struct {
	Kernel   Kernel // nil: netlink in the current network namespace
	Logger   *slog.Logger
	Registry prometheus.Registerer
	Part     *supervise.Part // notes panics; nil: they are in the log
	// StateDir is where sysctl.json keeps the values that sysctls had before
	// the first change, for Cleanup. Empty: they are not recorded.
	StateDir string
	// HostChanged is called when Overlaps, Guests or the routing of others changed, and when a bridge's name went to
	// a link that nodenet did not make or became free again. The next plan needs a new
	// look at Local.Net, which it takes. It must not wait for the overlay. Nil: it is not called.
	HostChanged func()
	// OtherLink is called when a link that nodenet did not make comes, changes or goes. It must not block.
	// Nil: it is not called.
	OtherLink func(name string)
	// Guard starts a process that calls GuardUplinks, and outlives this one. Nil: cards with addresses
	// of the host stay as they are.
	Guard func() error
	// Renew prolongs the DHCP leases of uplinks. It is required with Guard.
	Renew RenewFunc
	// Explain adds to the error of a socket who has its port. Nil: nobody is named.
	Explain func(error) error
	// Namespaces returns the paths of the workloads' network namespaces. Nil: only those with a process are found.
	Namespaces func() []string
	// Gate returns once the packet filters of a revision, or with 0 of any, are in the kernel. Forwarding, links and
	// attachments wait for them. Nil: they do not wait.
	Gate func(ctx context.Context, rev uint64) error
	// FlowsEnded returns once the flows of the blocks that a revision lacks have ended. Their routes stay until then.
	// Nil: they go at once.
	FlowsEnded func(ctx context.Context, rev uint64) error
}

// Overlay keeps the kernel equal to the newest Plan. It is safe for concurrent use.
type Overlay struct {
	kernel      Kernel
	log         *slog.Logger
	metrics     *metrics
	sysctls     sysctlLog
	shared      []string // see noteForwardingUse
	cards       cards
	leases      leaseRenewals
	part        *supervise.Part
	guard       func() error
	gate        func(context.Context, uint64) error
	flowsEnded  func(context.Context, uint64) error
	ports       portLog
	closer      func()
	changedHost func()
	namespaces  func() []string
	loop        *reconcile.Loop[*Plan]

	hadUplinks bool            // there may be cards to give back; only passes use it
	wasDown    map[string]bool // cards whose bridge has lost its routes; only passes use it
	guarded    bool            // this process has started a guard

	gated atomic.Pointer[[]opening] // what the filters are known to guard; nil: no pass has got past the gate

	// opMu keeps passes and attachments apart. Attachments share it.
	opMu   sync.RWMutex
	held   *Plan     // what the kernel was last seen to hold; nil: not known. See step.
	listed time.Time // when it was seen
	// disturbed is set by events since the kernel was last observed; watched, once there are any.
	disturbed, watched atomic.Bool

	mu       sync.Mutex
	observed Observed
	// observedRanges are those of observed.Overlaps.
	observedRanges []Range
	problems       []Problem // of the plan of the last pass
	misfits        []misfit  // when the kernel was last observed
	tried          *Plan     // in the last pass; nil: there was none
	drift          int       // operations that undid changes of others, since the start
}

// New returns an Overlay that does nothing until Set and Run. With a nil
// Kernel it opens netlink sockets in the network namespace of the calling
// thread and keeps to it; Close releases them.
func New(o Options) (*Overlay, error) {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Part == nil {
		o.Part = supervise.New("overlay", o.Logger)
	}
	ov := &Overlay{
		kernel:      o.Kernel,
		log:         o.Logger,
		cards:       cards{o.StateDir},
		leases:      leaseRenewals{renew: o.Renew, wake: make(chan struct{}, 1)},
		part:        o.Part,
		guard:       o.Guard,
		gate:        o.Gate,
		flowsEnded:  o.FlowsEnded,
		sysctls:     sysctlsIn(o.StateDir),
		ports:       portsIn(o.StateDir),
		closer:      func() {},
		hadUplinks:  true,
		wasDown:     map[string]bool{},
		changedHost: o.HostChanged,
		namespaces:  o.Namespaces,
	}
	if o.Kernel == nil && o.StateDir != "" {
		shared, err := noteForwardingUse(o.StateDir)
		if err != nil {
			o.Logger.Warn("other programs' use of forwarding not recorded", "err", err)
		}
		ov.shared = shared
		ov.observed.Switches.IPv6 = isOn(host.DefaultForwarding6) // see completeIPv6
	}
	// Entries without a boot get this one: later, nobody could tell which it was. A pass reports errors.
	if changes, err := ov.sysctls.current(); err == nil && o.StateDir != "" {
		_ = ov.sysctls.save(changes)
	}
	ov.loop = reconcile.New(reconcile.Options[*Plan]{Name: "overlay", Logger: o.Logger, Part: o.Part,
		Apply: ov.pass, Same: (*Plan).equal, Fix: fixFor})
	ov.metrics = newMetrics(o.Registry, func() (nodes, blocks int) {
		ov.mu.Lock()
		defer ov.mu.Unlock()
		if ov.tried == nil {
			return 0, 0
		}
		return ov.tried.peers()
	})
	if ov.kernel == nil {
		k, err := newNetlinkKernel()
		if err != nil {
			return nil, err
		}
		k.explain, k.otherLink = o.Explain, o.OtherLink
		ov.kernel, ov.closer = k, k.Close
	}
	return ov, nil
}

// Close releases the netlink sockets that New opened. Call it after Run has
// returned. Kernel state stays.
func (o *Overlay) Close() { o.closer() }

// Set replaces the plan. It never blocks. A plan that equals the applied
// one causes no pass: most revisions of the cluster's tables change endpoints, which
// are not in plans, and drift is found by events and the tick.
func (o *Overlay) Set(p Plan) {
	p.Sysctls = shareForwarding(p.Sysctls, o.shared)
	o.loop.Set(p.Rev, &p)
}

// Wait returns once the kernel holds the plan of a revision, or with ctx's error.
func (o *Overlay) Wait(ctx context.Context, rev uint64) error { return o.loop.Wait(ctx, rev) }

// Run reconciles until ctx ends, and then returns nil with the kernel state
// left in place: a restart interrupts no traffic.
func (o *Overlay) Run(ctx context.Context) error {
	var watch sync.WaitGroup
	o.watched.Store(true)
	watch.Go(func() {
		o.kernel.Watch(ctx, func() {
			o.disturbed.Store(true)
			o.loop.Wake()
		})
	})
	watch.Go(func() { _ = o.part.Loop(ctx, o.keepLeases) }) // it ends without an error
	defer watch.Wait()
	return o.loop.Run(ctx)
}

// pass makes the kernel equal to the plan and verifies it.
func (o *Overlay) pass(ctx context.Context, p *Plan, why reconcile.Why) (time.Duration, error) {
	err := o.awaitGate(ctx, p)
	if err != nil {
		return 0, err
	}
	o.awaitFlows(ctx, p)
	start := time.Now()
	released := o.releaseUplinks(p)
	ops, obs, ok := 0, Observed{}, false
	if why == reconcile.Changed {
		ops, obs, ok = o.step(ctx, p)
	}
	if !ok {
		ops, obs, err = o.apply(ctx, p)
		misfits := o.resize(p, &obs)
		o.mu.Lock()
		o.misfits = misfits
		o.mu.Unlock()
	}
	o.setHairpins(p, &obs)
	found, e := o.uplinks(p)
	err = errors.Join(released, err, e, o.completeIPv6(&obs))
	found = append(found, p.Problems...)
	o.metrics.seconds.Observe(time.Since(start).Seconds())

	o.mu.Lock()
	defer o.mu.Unlock()
	if obs.Links != nil { // it was observed
		o.observedRanges = p.Ranges
		o.logOverlaps(o.observed.Overlaps, obs.Overlaps)
		if o.changedHost != nil && (relinked(p, &obs) || !o.observed.Routing.Equal(obs.Routing) ||
			!slices.Equal(o.observed.Overlaps, obs.Overlaps) || o.observed.Switches != obs.Switches ||
			!slices.EqualFunc(o.observed.Guests, obs.Guests, Guest.equal)) {
			defer o.changedHost()
		}
		o.observed = obs
	}
	found = append(found, forwardingProblems(p, &o.observed)...)
	if why != reconcile.Changed && ops > 0 {
		o.drift += ops
		o.metrics.drift.Add(float64(ops))
		o.log.Warn("repaired objects that another program changed", "operations", ops, "rev", p.Rev)
	}
	if err != nil {
		o.metrics.errors.Inc()
		err = briefError{err}
	}
	for _, x := range found {
		if !slices.Contains(o.problems, x) {
			o.log.Error("a part of the overlay is left out", "err", x.Text, "fix", x.Fix)
		}
	}
	o.problems = found
	o.tried = p
	return 0, err
}

// apply runs observe-diff-execute until nothing is left to do. Operations
// that fail do not keep the rest from being tried.
func (o *Overlay) apply(ctx context.Context, p *Plan) (ops int, obs Observed, err error) {
	o.opMu.Lock()
	defer o.opMu.Unlock()
	o.held = nil
	if p, err = o.ports.with(p); err != nil {
		return 0, obs, err
	}
	for range maxPasses {
		if err := ctx.Err(); err != nil {
			return ops, obs, err
		}
		o.disturbed.Store(!o.watched.Load())
		if obs, err = o.kernel.Observe(p); err != nil {
			return ops, Observed{}, fmt.Errorf("observe the kernel: %w", err)
		}
		todo, conflicts := diff(p, &obs)
		if len(todo) == 0 {
			if err := o.ports.forget(p); err != nil {
				conflicts = append(conflicts, err)
			}
			if len(conflicts) == 0 {
				o.held, o.listed = p, time.Now()
			}
			return ops, obs, errors.Join(conflicts...)
		}
		if err := errors.Join(o.sysctls.record(p, &obs), o.ports.record(p, &obs)); err != nil {
			return ops, obs, err
		}
		errs := conflicts
		for _, op := range todo {
			if err := ctx.Err(); err != nil {
				return ops, obs, err
			}
			o.metrics.ops.WithLabelValues(op.kind).Inc()
			ops++
			if err := op.do(o.kernel); err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", op.text, err))
				continue
			}
			o.log.Debug("overlay", "op", op.text)
		}
		if len(errs) > 0 {
			return ops, obs, errors.Join(errs...)
		}
	}
	return ops, obs, fmt.Errorf("the kernel still differs from the plan after %d passes: another program changes objects "+
		"that nodenet owns", maxPasses)
}

var overlayIncomplete = health.Failure("overlay-incomplete")

// Status returns the state after the last pass. A plan's problems count as an
// error, though the rest of the plan is applied.
func (o *Overlay) Status() health.Report {
	s := o.loop.Status()
	o.mu.Lock()
	defer o.mu.Unlock()
	s.Summary = "no plan yet"
	if o.tried != nil {
		drift := "no drift"
		if o.drift > 0 {
			drift = fmt.Sprintf("%d repaired", o.drift)
		}
		peers, routes := o.tried.peers()
		s.Summary = fmt.Sprintf("%s, %s, %s", word.Count(peers, "peer"), word.Count(routes, "route"), drift)
	}
	o.leases.report(&s)
	for _, p := range o.problems {
		if p.Code != nil {
			s.Add(p.Code, p.Network, p.Text, p.Fix)
			continue
		}
		s.Add(overlayIncomplete, "", p.Text, p.Fix)
	}
	return s
}

// briefError prints the first errors of a joined one on one line, and how many
// more there are.
type briefError struct{ error }

func (e briefError) Unwrap() error { return e.error }

func (e briefError) Error() string {
	const most = 3
	lines := strings.Split(e.error.Error(), "\n")
	if n := len(lines) - most; n > 0 {
		lines = append(lines[:most], fmt.Sprintf("and %d more", n))
	}
	return strings.Join(lines, "; ")
}
