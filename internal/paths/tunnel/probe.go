// Package tunnel finds out whether packets get to the other nodes by the ways that those
// of workloads take, and how large they may be.
//
//	every 10 s, sooner when packets were lost
//	   choose ─► volley: small and full-size probes ─► answers ─► round trip, loss, path MTU
//	                       │ no answer
//	                       └► ask the node over the sync stream what it received ─► problem and fix
//
//	every second while a way is in use, and after a lost probe (watch.go)
//	   bursts from many source ports ─► gaps, or silence that the node's kernel confirms ─► verdict: avoid the node
//
// A tunnel is tried with tunnel packets that carry a frame of an Ethernet type of our
// own: firewalls treat them like all others to that port, and no firewall needs another
// open port. Plain routes are tried with ICMP echoes between the bridges.
//
// A node tries all others of a small cluster. In a large one it tries those to which it
// sends something, and a few more in turn.
//
// An encrypted way may cross a metered line. While no workload uses it, it gets one small
// probe a minute, and large ones twice an hour.
package tunnel

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"nodenet/api"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/base/supervise"
	"nodenet/internal/controller"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

const (
	calm    = 10 * time.Second // between tries of a healthy way
	hurry   = 2 * time.Second  // before the second try of one in trouble; then it grows
	search  = time.Minute      // between searches for a larger MTU
	maxBusy = 8                // ways with traffic in a round, and the others that a small cluster has
	maxIdle = 2                // ways without traffic in a round
	maxBad  = 16               // ways in trouble in a round

	settle    = time.Minute      // without a change or a loss, after which an idle way is tried less often
	idleSmall = time.Minute      // between tries of such a way
	idleLarge = 30 * time.Minute // between the large probes of an idle way
)

// Way is how packets of workloads get to another node.
type Way struct {
	Node     state.NodeID
	Name     string // of the node
	Alive    bool
	Suspect  bool       // in the membership, as a node behind a cut is now and then
	Local    netip.Addr // this node's underlay address
	Remote   netip.Addr // the other node's
	Port     uint16     // UDP, of the tunnel; 0: plain routes
	TunnelID uint32
	Bridged  bool // the tunnel is a port of a bridge, where its frames arrive
	// Encrypted says that Local and Remote are tunnel addresses, inside WireGuard.
	Encrypted bool
	// From and To are the addresses of the bridges here and there, for plain routes.
	From, To netip.Addr

	// These are set for a try of an encrypted way.
	endpoint netip.AddrPort // see Options.Endpoint
	idle     bool           // no workload has sent by it lately

	noChecksum bool // its probes have no UDP checksum
}

type key struct {
	node state.NodeID
	port uint16
}

func (w *Way) key() key { return key{w.Node, w.Port} }

// probed reports whether there is anything to send probes to.
func (w *Way) probed() bool { return w.Port != 0 || w.From.IsValid() }

// watchable reports whether the way can get a verdict.
func (w *Way) watchable() bool { return (w.Alive || w.Suspect) && w.probed() }

// Options of a Prober.
type Options struct {
	Self     state.NodeID
	Peers    controller.Peers
	SyncPort uint16
	Log      *slog.Logger
	Registry prometheus.Registerer
	Part     *supervise.Part // notes panics over a node or a packet
	// Streams returns the living nodes without a connection for replication, with
	// the error of the last try.
	Streams func() map[state.NodeID]string
	// Refused reports whether an error of Peers.Call is the answer of a node that
	// was reached.
	Refused func(error) bool
	// Busy returns the nodes to which tunnels carried packets lately.
	Busy func() map[state.NodeID]bool
	// Endpoint returns where WireGuard sends the packets for a node; invalid: to a relay. It may be nil.
	Endpoint func(state.NodeID) netip.AddrPort
	// Metered reports whether the encrypted path to a node may cross a metered line.
	Metered func(state.NodeID) bool
	// Witnesses returns the ports of a way's node that tell a broken path from a late daemon.
	Witnesses func(*Way) Witnesses
	// Faults is called with the nodes that traffic should avoid and why, whenever they change.
	Faults func(map[state.NodeID]state.PathVerdict)
	// Cause finds out why this host drops what an address sends to a UDP port, and the
	// command that lets it in; empty: no cause is known.
	Cause func(port uint16, from netip.Addr) (cause, fix string)
	// Odd returns the address that the stream of a node comes from, if it is none of the
	// node's own.
	Odd func(state.NodeID) netip.Addr
	// Slack returns by how much this node's timeouts should grow, because it is short of CPU. It may be nil.
	Slack func() time.Duration
	// Changed is called when MTUs returns something else. It must not block.
	Changed func()
	// Event is called when a way gets a problem, and with "" when it works again. It may be nil, and must not block.
	Event func(peer, problem string)

	wire wire // tests; nil: sockets
}

// Prober tries the ways to the other nodes. It is safe for concurrent use.
type Prober struct {
	o    Options
	wire wire
	wake chan struct{}
	// rewatch wakes the watch.
	rewatch chan struct{}
	// published is what Options.Faults got last. Only the watch uses it, also after a restart.
	published map[state.NodeID]state.PathVerdict

	mu    sync.Mutex
	full  int // MTU of the underlay's device
	ways  map[key]Way
	found map[key]*finding
	mtus  map[state.NodeID]int
	err   error // why there are no probes

	use        Use
	watched    map[key]*watched
	forwarding forwarding
}

// New returns a Prober that does nothing before Set and Run.
func New(o Options) *Prober {
	p := &Prober{o: o, wake: make(chan struct{}, 1), found: map[key]*finding{},
		rewatch: make(chan struct{}, 1), watched: map[key]*watched{}}
	p.wire = o.wire
	if p.wire == nil {
		p.wire = newSockets(o.Self, o.Part)
	}
	p.register(o.Registry)
	return p
}

// Set replaces the ways. full is the MTU of the underlay's device.
func (p *Prober) Set(full int, ways []Way) {
	now := make(map[key]Way, len(ways))
	for _, w := range ways {
		now[w.key()] = w
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	fresh := false
	for k, w := range now {
		old := p.ways[k]
		moved := old.Remote != w.Remote || old.Local != w.Local
		if moved {
			delete(p.watched, k)
		}
		if moved || full != p.full {
			delete(p.found, k)
			fresh = true
		}
	}
	maps.DeleteFunc(p.found, func(k key, _ *finding) bool { return now[k].Node == "" })
	p.ways, p.full = now, full
	p.wire.set(now)
	p.followWays()
	if fresh && len(now) <= 2*maxBusy { // a large cluster's new paths wait for their turn
		reconcile.Wake(p.wake)
	}
}

// MTUs returns the largest packet that gets to a node, in bytes, for the nodes where it
// is less than what the underlay's device takes. The caller must not change it.
func (p *Prober) MTUs() map[state.NodeID]int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mtus
}

// Run tries the ways until ctx ends.
func (p *Prober) Run(ctx context.Context) error {
	close, err := p.wire.open(ctx)
	p.mu.Lock()
	p.err = err
	p.mu.Unlock()
	if err != nil {
		p.o.Log.Error("lost packets and small path MTUs will not be noticed", "err", err)
		return nil
	}
	defer close()
	ctx, cancel := context.WithCancel(ctx)
	var watch sync.WaitGroup
	defer watch.Wait()
	defer cancel()
	watch.Go(func() { p.watch(ctx) })
	timer := time.NewTimer(time.Second)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-p.wake:
			// The other side of a new way may not be ready yet.
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(time.Second):
			}
		case <-timer.C:
		}
		timer.Reset(p.round(ctx))
	}
}

// round tries the ways that are due, and returns when to do so again.
func (p *Prober) round(ctx context.Context) time.Duration {
	busy := sync.OnceValue(p.o.Busy)
	if !p.tooLate() {
		p.noteTraffic(busy)
	}
	if p.late() {
		return hurry
	}
	streams := p.o.Streams()
	var g errgroup.Group
	for _, w := range p.due(streams, busy) {
		g.Go(func() error {
			p.o.Part.Do(func() {
				p.mu.Lock()
				old, full := p.found[w.key()], p.full
				p.mu.Unlock()
				if f := p.try(ctx, &w, old, full, streams[w.Node]); !p.late() {
					p.note(&w, f)
				}
			})
			return nil
		})
	}
	g.Wait()
	p.adopt()
	p.mu.Lock()
	defer p.mu.Unlock()
	for k, f := range p.found {
		if p.ways[k].Alive && f.suspect() {
			return hurry
		}
	}
	return calm
}

// late reports whether this node is too short of CPU to tell a lost probe from a late one.
func (p *Prober) late() bool { return p.o.Slack != nil && p.o.Slack() > answerTime }

// due chooses the ways to try now: those in trouble, new ones, those in use, and a few
// of the others, longest untried first.
func (p *Prober) due(streams map[state.NodeID]string, busy func() map[state.NodeID]bool) (out []Way) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	var bad, rest []Way
	for k, w := range p.ways {
		f := p.found[k]
		if w.Encrypted && w.Alive {
			w.idle = !busy()[w.Node]
			if p.o.Endpoint != nil {
				w.endpoint = p.o.Endpoint(w.Node)
			}
		}
		switch {
		case !w.Alive:
		case f == nil:
			rest = append(rest, w)
		case f.suspect() || streams[w.Node] != "":
			// A node that nobody reaches must not have to answer the whole cluster all the time.
			if now.Sub(f.tried) >= hurry*time.Duration(min(f.strikes, 5)*(1+len(p.ways)/32)) {
				bad = append(bad, w)
			}
		case w.endpoint != f.endpoint: // another path may have another MTU
			rest = append(rest, w)
		case w.idle && f.settled() && now.Sub(f.tried) < idleSmall-time.Second:
		case now.Sub(f.tried) >= calm-time.Second:
			rest = append(rest, w)
		}
	}
	tried := func(w Way) (t time.Time) {
		if f := p.found[w.key()]; f != nil {
			t = f.tried
		}
		return t
	}
	for _, list := range [][]Way{bad, rest} {
		slices.SortFunc(list, func(a, b Way) int {
			return cmp.Or(tried(a).Compare(tried(b)), p.inTurn(a, b))
		})
	}
	out = bad[:min(len(bad), maxBad)]
	if len(rest) <= maxBusy {
		return append(out, rest...)
	}
	used, idle := 0, 0
	for _, w := range rest {
		switch {
		case busy()[w.Node] && used < maxBusy:
			used++
		case !busy()[w.Node] && idle < maxIdle:
			idle++
		default:
			continue
		}
		out = append(out, w)
	}
	return out
}

// inTurn orders ways. Each node begins after its own ID, or all would probe the same peer at once.
func (p *Prober) inTurn(a, b Way) int {
	turn := func(w Way) state.NodeID {
		if w.Node < p.o.Self {
			return "~" + w.Node
		}
		return w.Node
	}
	return cmp.Or(cmp.Compare(turn(a), turn(b)), cmp.Compare(a.Port, b.Port))
}

// note keeps the result of a try, unless the way changed in the meantime.
func (p *Prober) note(w *Way, f *finding) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if now := p.ways[w.key()]; now.Remote != w.Remote || now.Local != w.Local || !now.Alive {
		return
	}
	old := p.found[w.key()]
	p.found[w.key()] = f
	switch was := old.problem(); {
	case f.problem().What != "" && was.What == "":
		p.o.Log.Warn("packets to a node are lost", "peer", w.Name, "problem", f.problem().What, "fix", f.problem().Fix)
	case f.problem().What == "" && was.What != "":
		p.o.Log.Info("packets to a node arrive again", "peer", w.Name)
	default:
		return
	}
	if p.o.Event != nil {
		p.o.Event(w.Name, f.problem().What)
	}
}

// adopt publishes the MTUs that were found.
func (p *Prober) adopt() {
	p.mu.Lock()
	mtus := map[state.NodeID]int{}
	for k, f := range p.found {
		if old := mtus[k.node]; f.mtu > 0 && f.mtu < p.full && (old == 0 || f.mtu < old) {
			mtus[k.node] = f.mtu
		}
	}
	same := maps.Equal(mtus, p.mtus)
	p.mtus = mtus
	p.mu.Unlock()
	if !same {
		p.o.Log.Info("path MTU changed", "nodes", len(mtus))
		p.o.Changed()
	}
}

// Path returns what is known of the ways to a node; nil: nothing yet.
func (p *Prober) Path(node state.NodeID) *api.Path {
	p.mu.Lock()
	defer p.mu.Unlock()
	var out *api.Path
	for k, w := range p.ways {
		f := p.found[k]
		if k.node != node || f == nil || !w.Alive || out != nil && out.Problem != "" {
			continue
		}
		out = f.path(p.full, p.problem(k))
	}
	return out
}

var (
	probesOff  = health.Failure("probes-off")
	pathBroken = health.Failure("path-broken", "address-missing")
	pathMTU    = health.Warning("path-mtu")
)

// Status returns a line for `nodectl status` when packets are lost, or when a way
// carries smaller ones than this node's device.
func (p *Prober) Status() (r health.Report) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err != nil {
		r.Add(probesOff, "", "no probes: "+p.err.Error(), "run with CAP_NET_RAW")
		return r
	}
	bad, fixes, narrow := map[string][]string{}, map[string]string{}, map[int][]string{}
	needed := p.full
	for k, w := range p.ways {
		f := p.found[k]
		if f == nil || !w.Alive {
			continue
		}
		if x := p.problem(k); x.What != "" {
			bad[x.What] = append(bad[x.What], w.Name)
			fixes[w.Name+x.What] = x.Fix
		}
		// A narrow line whose routers report their MTU is what most homes have.
		if f.mtu > 0 && f.mtu < cmp.Or(f.limit, p.full) {
			narrow[f.mtu] = append(narrow[f.mtu], w.Name)
			if f.endpoint.IsValid() {
				needed = max(needed, p.full+ipHeader(f.endpoint.Addr())+wireGuardHeaders)
			}
		}
	}
	for len(bad) > 0 {
		what, names := most(bad)
		for _, name := range bad[what] {
			r.Add(pathBroken, name, names+": "+what, fixes[name+what])
		}
		delete(bad, what)
	}
	if len(narrow) > 0 {
		mtu, names := most(narrow)
		r.Add(pathMTU, "", fmt.Sprintf("packets over %d bytes do not get to %s: routes use what does", mtu, names),
			fmt.Sprintf("nothing has to be done; for full speed, let the network between carry %d bytes", needed))
	}
	return r
}

// most returns the key with the longest list of names, and these in short.
func most[K cmp.Ordered](by map[K][]string) (K, string) {
	best := slices.MinFunc(slices.Collect(maps.Keys(by)), func(a, b K) int {
		return cmp.Or(cmp.Compare(len(by[b]), len(by[a])), cmp.Compare(a, b))
	})
	names := by[best]
	slices.Sort(names)
	return best, word.List(names, 3)
}
