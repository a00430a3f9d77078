// Package passon keeps TCP connections alive when their external address moves between nodes. Only the node on which a
// connection began can translate it, so each node passes the segments that it does not know to the others. See README.md.
package passon

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"nodenet/internal/base/reconcile"
	"nodenet/internal/base/supervise"
	"nodenet/internal/health"
	"nodenet/internal/placement"
	"nodenet/lb/nft"
)

// Options of Rules.
type Options struct {
	Logger  *slog.Logger
	Part    *supervise.Part
	Changed func() // is called when the result of Uses has changed; it must not block
	// Prompt makes the client of a TCP connection send a segment.
	Prompt func(client, server netip.AddrPort) error
}

// Use says whether clients outside reach a prefix by this node.
type Use struct {
	Prefix netip.Prefix
	Static bool // only packets show whether routers send it here
	Active bool // the node attracts it
	Seen   bool // a connection has begun in the last seconds
	// Stranded means that the node cannot serve its open connections. Other nodes reset them once it
	// is no carrier.
	Stranded bool
	CutOff   bool // the holder resets its silent connections, once it has seen a segment of them
}

// Rules keeps the kernel's rules equal to the newest input. They stay when the daemon ends. It is safe for concurrent use.
type Rules struct {
	opt  Options
	loop *reconcile.Loop[*Input]

	mu     sync.Mutex
	kernel kernel
	plan   *plan
	uses   []Use // nil before the first pass
	err    error

	prompted map[connection]bool // see promptOverdue
}

// New returns Rules that do nothing until Run.
func New(o Options) *Rules {
	r := &Rules{opt: o}
	r.loop = reconcile.New(reconcile.Options[*Input]{Name: "passing on", Logger: o.Logger, Part: o.Part, Apply: r.pass,
		Same: unaffected})
	return r
}

// Set replaces the input. It never blocks.
func (r *Rules) Set(in *Input) { r.loop.Set(in.View.Rev, in) }

// Run applies inputs until ctx ends. It may be called once.
func (r *Rules) Run(ctx context.Context) error {
	err := r.loop.Run(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.plan = nil
	if r.kernel.conn != nil {
		err = errors.Join(err, r.kernel.conn.Close())
	}
	return err
}

// pass returns no error: a kernel that cannot pass segments on must still take addresses over.
func (r *Rules) pass(_ context.Context, in *Input, why reconcile.Why) (again time.Duration, _ error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if why == reconcile.Changed || r.plan == nil || !r.plan.until.IsZero() && now.After(r.plan.until) {
		r.plan = derive(in, now)
	}
	complete := r.apply()
	r.promptOverdue()
	seen, uses, every := r.kernel.seen(), []Use{}, reconcile.Poll
	for i := range r.plan.targets {
		t := &r.plan.targets[i]
		u := Use{Prefix: t.prefix, Static: t.method == placement.ByStatic, Active: t.active, Seen: seen[t.prefix.Addr()],
			Stranded: t.stranded, CutOff: t.cutOff}
		uses = append(uses, u)
		if !complete || t.watched || u.Static && !slices.Contains(in.View.NodeByID(in.View.Self).Carries, u.Prefix) {
			every = time.Second
		}
	}
	if r.uses == nil || !slices.Equal(uses, r.uses) {
		r.uses = uses
		r.opt.Changed()
	}
	if len(uses) == 0 {
		return 0, nil
	}
	return reconcile.Until(every), nil
}

// apply programs the plan, and reports whether all its tunnels exist.
func (r *Rules) apply() (complete bool) {
	if r.kernel.conn == nil {
		r.kernel.conn, r.err = nft.Open()
		if r.err != nil {
			return false
		}
	}
	complete, r.err = true, nil
	indexes := map[string]int{"": 0}
	index := func(dev string) int {
		if _, ok := indexes[dev]; !ok {
			indexes[dev] = deviceIndex(dev)
			complete = complete && indexes[dev] != 0
		}
		return indexes[dev]
	}
	for _, v := range nft.Versions {
		r.err = errors.Join(r.err, r.kernel.apply(v, new(r.plan.table(v, index))))
	}
	return complete
}

// Restore creates the tables anew. Without them, the load balancer would take the connections of other nodes for its
// own. So they must exist before its table, and yet be younger: `nft flush ruleset` unhooks the oldest table first.
func (r *Rules) Restore() {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.kernel.have[:])
	if r.plan != nil {
		r.apply()
	}
}

// Applied returns the revision of the last pass.
func (r *Rules) Applied() uint64 { return r.loop.Status().Applied }

// Uses returns the prefixes that this node serves, sorted; false: they are not known yet. The caller must not change them.
func (r *Rules) Uses() ([]Use, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.uses, r.uses != nil
}

// Status is empty unless connections would break.
func (r *Rules) Status() (out health.Report) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.plan == nil || len(r.plan.targets) == 0 {
		return out
	}
	out.Problems = slices.Clone(r.plan.problems)
	if r.err != nil {
		out.Add(notPassed, "", "connections break when their external address moves here: "+r.err.Error(),
			"install the kernel modules nft_dup_ipv4 and nft_dup_ipv6")
	}
	return out
}
