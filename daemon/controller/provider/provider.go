// Package provider makes a cloud provider route addresses and ranges to their owners, by running the program that the
// Nodefile names. placement.ProviderRoutes elects the owners. See docs/guides/cloud.md.
package provider

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/paths/synprobe"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

// passEvery is how often the owners are compared with the provider's last responses. That sends no request.
const passEvery = time.Second

// Options of Failover.
type Options struct {
	controller.Env
	Dir string // for the program's log
	// Ready reports whether this node serves a role as of a revision.
	Ready func(rev uint64, role state.Role) bool
}

// Failover takes the prefixes for which this node is elected. It is safe for concurrent use.
type Failover struct {
	Options
	run   func(context.Context, verb, state.ProviderClaim) (string, error)
	probe func(context.Context, time.Duration, synprobe.Result, ...synprobe.Target) (synprobe.Result, error)
	wake  chan struct{}

	// turn is held while the program runs, since providers refuse concurrent changes. It guards the next two fields.
	turn         chan struct{}
	limitedUntil time.Time
	limitPause   time.Duration

	mu       sync.Mutex
	progress map[netip.Prefix]progress

	view   *state.View               // Run's own
	routes []placement.ProviderRoute // of view
}

// New returns a Failover that does nothing until Run.
func New(o Options) *Failover {
	f := &Failover{Options: o, probe: synprobe.Probe, wake: make(chan struct{}, 1), turn: make(chan struct{}, 1),
		progress: map[netip.Prefix]progress{}}
	f.run = f.runProgram
	return f
}

// Record returns the part of the node's record. Stored terms are kept, so that a restart moves nothing.
func (f *Failover) Record() []state.ProviderClaim { return f.claims(f.Store.Snapshot()) }

func (f *Failover) claims(sn *state.Snapshot) (out []state.ProviderClaim) {
	cfg := f.Config.Provider
	if cfg == nil {
		return nil
	}
	self, stored := state.Lookup[state.Node](sn, state.SelfID(f.Self))
	add := func(p netip.Prefix, kind state.ClaimKind, network string) {
		var c state.ProviderClaim
		if stored {
			c = self.Claim(p)
		}
		c.Prefix, c.Kind, c.Network = p, kind, network
		if p.IsValid() && !slices.Contains(out, c) {
			out = append(out, c)
		}
	}
	for _, p := range cfg.Addresses {
		add(p, state.ClaimAddress, "")
	}
	add(netip.PrefixFrom(cfg.NATAddress, 32), state.ClaimNAT, "")
	for _, name := range cfg.Networks {
		if n := sn.View().Network(name); n.Routable() {
			add(n.Prefix, state.ClaimNetwork, name)
		}
	}
	if cfg.Services {
		add(f.Config.ServiceRange.Prefix, state.ClaimServices, "")
	}
	return out
}

// publish updates the node's record. edit may be nil.
func (f *Failover) publish(ctx context.Context, edit func(*state.ProviderClaim)) error {
	return f.Ensure(ctx, func(sn *state.Snapshot) []state.Op {
		self, ok := state.Lookup[state.Node](sn, state.SelfID(f.Self))
		if !ok || self.Left {
			return nil
		}
		now := *self
		now.Provider = f.claims(sn)
		for i := 0; edit != nil && i < len(now.Provider); i++ {
			edit(&now.Provider[i])
		}
		if slices.Equal(now.Provider, self.Provider) {
			return nil
		}
		return []state.Op{state.Put(state.Owner, state.KindNode, "self", now)}
	})
}

// Run works until ctx ends. It releases nothing: the next owner takes a prefix.
func (f *Failover) Run(ctx context.Context) error {
	if f.Config.Provider == nil {
		<-ctx.Done()
		return nil
	}
	var steps sync.WaitGroup
	defer steps.Wait()
	return f.Keep(ctx, controller.Task{Name: "routes of the cloud provider", Every: passEvery, Wake: f.wake,
		Only: func(r *state.Record) bool { return r.ID.Kind == state.KindNode || r.ID.Kind == state.KindDrain },
		Do: func(ctx context.Context) error {
			err := f.publish(ctx, nil)
			f.start(ctx, &steps)
			return err
		}})
}

// start begins the steps that are due. They run side by side, because votes and probes take seconds.
func (f *Failover) start(ctx context.Context, steps *sync.WaitGroup) {
	v := f.Store.Snapshot().View()
	if v != f.view {
		f.view = v
		f.routes = placement.ProviderRoutes(v)
	}
	self, routes := v.NodeByID(f.Self), f.routes
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := 0; self != nil && i < len(routes); i++ {
		r := &routes[i]
		own, p := self.Claim(r.Claim.Prefix), f.progress[r.Claim.Prefix]
		if !own.Prefix.IsValid() || p.running {
			continue
		}
		p.follow(v, r)
		p.running = !time.Now().Before(p.due)
		f.progress[own.Prefix] = p
		if p.running {
			steps.Go(func() {
				p.running, p.due = false, time.Now().Add(passEvery)
				f.Part.Do(func() { f.step(ctx, &p, own, r) })
				f.mu.Lock()
				defer f.mu.Unlock()
				f.progress[own.Prefix] = p
				reconcile.Wake(f.wake)
			})
		}
	}
}

// owner returns the owner of a prefix in the newest view; empty: none.
func (f *Failover) owner(p netip.Prefix) state.NodeID {
	for _, r := range placement.ProviderRoutes(f.Store.Snapshot().View()) {
		if r.Claim.Prefix == p {
			return r.Owner
		}
	}
	return ""
}

// Held returns the floating IPs that the provider routes to this node, and the first address of each such prefix.
func (f *Failover) Held() (addrs []netip.Addr) {
	for _, r := range placement.ProviderRoutes(f.Store.Snapshot().View()) {
		if p := f.progressOf(&r); r.Holder == f.Self && p.holds(&r, f.Self) {
			addrs = append(append(addrs, r.Addr), r.Ingress...)
			for _, s := range r.Users {
				addrs = append(addrs, within(s, r.Claim.Prefix)...)
			}
		}
	}
	return addrs
}

func (f *Failover) progressOf(r *placement.ProviderRoute) progress {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.progress[r.Claim.Prefix]
}

func within(s *state.ServiceView, p netip.Prefix) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(s.Addresses), func(a netip.Addr) bool { return !p.Contains(a) })
}
