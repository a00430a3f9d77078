// Package standby notices a power cut of a floating IP's holder within a second. The node that is next in line probes
// the holder's kernel, and other nodes confirm a silence as witnesses.
package standby

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"sync"
	"time"

	"nodenet/internal/base/reconcile"
	"nodenet/internal/base/supervise"
	"nodenet/internal/paths"
	"nodenet/internal/paths/neighbor"
	"nodenet/internal/paths/synprobe"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

// A holder counts as unreachable after suspectRounds + silentRounds probes in a row, which take 0.84 s. With 20 % loss
// in each direction, that many fail once in 2·10⁹ attempts.
const (
	standbyEvery  = 250 * time.Millisecond // between probes of a holder that responds
	searchEvery   = time.Second            // the same until it does
	trustAfter    = 3                      // responses before a silence means anything: a filter may drop all probes
	searchTries   = 3                      // at the address on the LAN, before one at the advertised address
	suspectRounds = 8                      // without a response, before the witnesses are asked
	silentRounds  = 13                     // in which only references respond
	confirmTime   = 3 * time.Second        // after which the decision is left to gossip
)

// Options of a Watcher. Without a Cluster, it probes nothing.
type Options struct {
	Cluster Cluster
	Budget  *neighbor.Budget
	Log     *slog.Logger
	Part    *supervise.Part

	// These reach the host, and may be nil.
	NewSYNs func() SYNs
	Listen  neighbor.Listener
	Gateway func(from netip.Addr, link int) (paths.Gateway, error)
}

// Watcher runs this node's standbys, and serves those of other nodes as a witness. It is safe for concurrent use.
type Watcher struct {
	opt     Options
	running sync.WaitGroup // standbys and their calls

	mu        sync.Mutex
	view      *state.View
	links     []neighbor.Link
	standbys  map[state.NodeID]*standby  // by holder
	witnessed map[state.NodeID]time.Time // since when this node, as a witness, found a holder silent
	gone      map[state.NodeID]time.Time // when a silence was confirmed
	request   request
}

// New returns a Watcher that probes nothing until Set.
func New(o Options) *Watcher {
	if o.NewSYNs == nil {
		o.NewSYNs = func() SYNs { return new(synprobe.Stream) }
	}
	if o.Gateway == nil {
		o.Gateway = paths.DefaultGateway
	}
	return &Watcher{opt: o, witnessed: map[state.NodeID]time.Time{}, gone: map[state.NodeID]time.Time{}}
}

// Gone reports whether this node has just found a holder's kernel silent, and that was confirmed.
func (s *Watcher) Gone(holder state.NodeID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Since(s.gone[holder]) < confirmTime
}

// report tells this node's failure detection of a confirmed silence.
func (s *Watcher) report(holder state.NodeID, since time.Time) {
	s.mu.Lock()
	maps.DeleteFunc(s.gone, func(_ state.NodeID, at time.Time) bool { return time.Since(at) >= confirmTime })
	s.gone[holder] = time.Now()
	s.mu.Unlock()
	s.opt.Cluster.Unreachable(holder, since)
}

// Wait returns when all standbys have ended, after the context of Set.
func (s *Watcher) Wait() { s.running.Wait() }

// standby watches the kernel of a node whose addresses this node would take next.
type standby struct {
	s    *Watcher
	link neighbor.Link
	stop context.CancelFunc
	// watch is guarded by the Watcher's mutex. Only its witnesses change.
	watch placement.Watch
}

// Set starts and stops standbys, so that there is one for each watch. They run until ctx ends.
func (s *Watcher) Set(ctx context.Context, v *state.View, links []neighbor.Link, watches []placement.Watch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.view = v
	s.links = links
	kept := map[state.NodeID]*standby{}
	for _, w := range watches {
		link := neighbor.LinkFor(s.links, w.Holder.Addr)
		if link == nil || !link.Up || s.opt.Cluster == nil {
			continue
		}
		b := s.standbys[w.Holder.Node]
		if b != nil && b.watch.Holder == w.Holder && b.link.Equal(*link) {
			b.watch = w
			delete(s.standbys, w.Holder.Node)
		} else {
			b = s.startStandby(ctx, *link, w)
		}
		kept[w.Holder.Node] = b
	}
	s.stopStandbys()
	s.standbys = kept
}

func (s *Watcher) startStandby(ctx context.Context, link neighbor.Link, w placement.Watch) *standby {
	ctx, stop := context.WithCancel(ctx)
	b := &standby{s: s, link: link, watch: w, stop: stop}
	s.running.Go(func() {
		for ctx.Err() == nil {
			s.opt.Part.Do(func() { b.run(ctx, w.Holder) })
			reconcile.Sleep(ctx, reconcile.Resync)
		}
	})
	return b
}

// Stop ends all standbys.
func (s *Watcher) Stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopStandbys()
}

func (s *Watcher) stopStandbys() {
	for _, b := range s.standbys {
		b.stop()
	}
	s.standbys = nil
}

// run probes the holder until ctx ends.
func (b *standby) run(ctx context.Context, holder placement.Station) {
	p := b.s.newProber(b.link, holder)
	defer p.close()
	for search(ctx, p) {
		for p.respondsWithin(ctx, suspectRounds) || ctx.Err() == nil && errors.Is(b.suspect(ctx, p), errResponds) {
			reconcile.Sleep(ctx, standbyEvery)
		}
	}
}

// search returns true once the holder responds at one of its addresses, and false when ctx ends.
func search(ctx context.Context, p *prober) bool {
	hasTwo := p.target.Advertise.IsValid() && p.target.Advertise != p.target.Addr
	responses := 0
	for misses := 0; ctx.Err() == nil; {
		p.advertised = hasTwo && misses%(searchTries+1) == searchTries
		if !p.respondsWithin(ctx, 1) {
			misses++
			responses = 0
			p.syns.Close() // the kernel would repeat the SYN
			reconcile.Sleep(ctx, searchEvery)
			continue
		}
		responses++
		reconcile.Sleep(ctx, standbyEvery)
		if responses >= trustAfter {
			return ctx.Err() == nil
		}
	}
	return false
}

// suspect reports the holder as unreachable if that can be confirmed. The error says why it did not.
func (b *standby) suspect(ctx context.Context, p *prober) error {
	b.s.mu.Lock()
	w := b.watch
	b.s.mu.Unlock()
	since := time.Now()
	if err := b.confirm(ctx, p, w); err != nil {
		if !errors.Is(err, errResponds) && ctx.Err() == nil {
			b.s.opt.Log.Info("holder of a floating IP misses this node's probes, and keeps it", "peer", w.Name, "why", err)
		}
		return err
	}
	b.s.opt.Log.Warn("holder of a floating IP does not respond on the LAN", "peer", w.Name, "addr", w.Holder.Addr,
		"witnesses", len(w.Witnesses))
	b.s.report(w.Holder.Node, since)
	for _, witness := range w.Witnesses {
		// The report ends this standby, and with it ctx.
		b.s.running.Go(func() { b.s.tellWitness(context.WithoutCancel(ctx), witness.Node, w.Holder) })
	}
	return nil
}

// confirm returns nil if neither this node nor a witness gets a response from the holder. One witness is enough,
// because another may be late, but any can object. Without witnesses, the gateway shows that this node is on the LAN.
func (b *standby) confirm(ctx context.Context, p *prober, w placement.Watch) error {
	ctx, cancel := context.WithTimeout(ctx, confirmTime)
	defer cancel()
	evidence := silence{prober: p, needed: silentRounds, nodes: w.Witnesses}
	if len(w.Witnesses) == 0 {
		gateway, err := b.gateway(w.Holder)
		if err != nil {
			return err
		}
		evidence.gateway = gateway
	}
	question := suspicion{Holder: w.Holder.Node, Addr: w.Holder.Addr, Advertised: p.advertised}
	type testimony struct {
		silent bool
		err    error
	}
	testimonies := make(chan testimony, len(w.Witnesses))
	for _, witness := range w.Witnesses {
		b.s.running.Go(func() {
			silent, err := b.s.askWitness(ctx, witness.Node, question)
			testimonies <- testimony{silent, err}
		})
	}
	confirmed := len(w.Witnesses) == 0
	var failures error
	for !confirmed || !evidence.proven() {
		if err := evidence.step(ctx); err != nil {
			return err
		}
		for len(testimonies) > 0 {
			t := <-testimonies
			if t.err == nil && !t.silent {
				return errors.New("it responds to a witness")
			}
			confirmed = confirmed || t.err == nil
			failures = errors.Join(failures, t.err)
		}
		if ctx.Err() != nil {
			return fmt.Errorf("its silence is not confirmed: %w", errors.Join(ctx.Err(), failures))
		}
	}
	return nil
}

// gateway returns the link's default gateway, in the IP version by which the holder is probed.
func (b *standby) gateway(holder placement.Station) (netip.Addr, error) {
	gateway, err := b.s.opt.Gateway(b.link.AddrNear(holder.Addr), b.link.Index)
	if err == nil && !gateway.Addr.IsValid() {
		err = fmt.Errorf("%s has neither a third node nor a gateway", b.link.Name)
	}
	return gateway.Addr, err
}
