// Package gossip finds out which nodes are there (hashicorp/memberlist) and
// keeps their tables equal over a TLS stream of its own.
//
//	            UDP+TCP 7946                    TCP 7947, TLS 1.3
//	        ┌─ memberlist ─┐                ┌───── links ──────┐
//	probes ─┤ join, leave  │        frames ─┤ hello, ping      │
//	        └──────┬───────┘                │ root, digest …   ├─► replica ─► state.Store
//	               ▼                        │ push             │◄─ Feed ────────┘
//	   liveness.Monitor ◄── signs of life ──┤ request/response ├─► Handlers
//	               │                        └──────────────────┘
//	               ▼
//	    state.Store.SetLiveness
//
// Fresh changes are pushed at once to a few peers; about every second digests
// are compared with a random peer, so that nothing that a push missed stays
// missing. Membership decides whether a node's records are used, never
// whether they exist.
//
// Every node with the cluster secret is trusted: it can write any shared record. A
// certificate binds a connection to a node ID, which is the hash of the node's key.
package gossip

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"golang.org/x/sync/errgroup"

	"nodenet/gossip/identity"
	"nodenet/gossip/jointoken"
	"nodenet/gossip/liveness"
	"nodenet/gossip/rotation"
	"nodenet/internal/state"
)

const (
	protoVersion = 1
	// maxMesh is up to how many other nodes a link is kept to each.
	maxMesh = liveness.FullMesh
	// maxHandlers bounds calls of others that run at the same time,
	// peerHandlers those of one peer.
	maxHandlers  = 48
	peerHandlers = 32
)

// Gossip is one node's part in the cluster. Its methods are safe for
// concurrent use; those that need the network work while Run runs.
type Gossip struct {
	o        Options
	t        timings
	log      *slog.Logger
	now      func() time.Time
	self     state.NodeID
	store    *state.Store
	keeper   *rotation.Keeper  // its lock is taken before mu
	monitor  *liveness.Monitor // its lock is taken after mu
	instance []byte
	began    uint64 // epoch at the start; see clone.go
	started  int64
	clones   clones
	rep      replica
	encoded  encoded
	met      *metrics
	tokens   *jointoken.Issuer
	lag      lag
	barred   atomic.Bool // see transport

	early    *gate
	handlers chan struct{}
	logRate  logLimiter

	synced      chan struct{}
	syncedOnce  sync.Once
	current     chan struct{} // like synced, but no timeout closes it
	listening   chan struct{} // closed once the sync port is open
	currentOnce sync.Once
	greeted     chan struct{} // closed at the first hello
	greetedOnce sync.Once
	named       chan struct{} // closed when the cluster ID is known
	running     atomic.Bool
	wakeDial    chan struct{}
	wakeJoin    chan struct{}
	wakeJoiner  chan struct{} // a token was issued
	recheck     chan struct{} // see Recheck
	moved       chan struct{} // the membership has to begin again, with another address
	tunnels     atomic.Pointer[tunnels]
	tunneled    chan struct{} // this node has another tunnel address
	lives       uint64        // how often it began; memberLoop's own

	wg sync.WaitGroup // connections

	adopting sync.Mutex // no link begins before the store has the cluster's ID; taken before mu

	saving sync.Mutex // orders the writes of the cluster file; taken after mu

	mu        sync.Mutex
	cluster   *identity.Cluster
	advertise netip.Addr      // where peers reach us; see place.go
	ctx       context.Context // of Run; nil before
	links     map[state.NodeID]*link
	peers     map[state.NodeID]*peerInfo
	targets   map[string]*target
	known     map[netip.Addr]bool // addresses of nodes, and of whom we are to join
	refusals  map[string]Refusal
	members   *memberlist.Memberlist
	syncAt    time.Time // see maySync
	searchAt  time.Time // not before: the next dial of a seed, or of a lost node in a large cluster
	heard     bool      // a peer was heard since start
	syncPort  uint16    // that we really listen on
}

// peerInfo is what is remembered of a node beyond one connection.
type peerInfo struct {
	name      string
	addr      netip.Addr // advertised
	gossip    uint16
	sync      uint16
	heard     time.Time // monotonic: last frame
	lastSync  time.Time
	in, out   uint64
	lastError string
	joinAt    time.Time // not before: next try to bring it into memberlist
	joinWait  time.Duration
	checked   []byte // instance that had no duplicate when we last asked
	checkedAt time.Time
}

// New checks the options and prepares a Gossip. It opens no socket.
func New(o Options) (*Gossip, error) {
	if err := o.validate(); err != nil {
		return nil, fmt.Errorf("set up gossip: %w", err)
	}
	o.GossipPort, o.SyncPort = cmp.Or(o.GossipPort, DefaultGossipPort), cmp.Or(o.SyncPort, DefaultSyncPort)
	g := &Gossip{
		o: o, t: cmp.Or(o.timings, defaultTimings), log: o.Logger, now: o.Now, self: o.Identity.ID, store: o.Store,
		instance: make([]byte, 16),
		handlers: make(chan struct{}, maxHandlers),
		synced:   make(chan struct{}), greeted: make(chan struct{}), named: make(chan struct{}),
		wakeDial: make(chan struct{}, 1), wakeJoin: make(chan struct{}, 1),
		wakeJoiner: make(chan struct{}, 1), recheck: make(chan struct{}, 1),
		current: make(chan struct{}), listening: make(chan struct{}), tunneled: make(chan struct{}, 1),
		advertise: cmp.Or(o.Advertise, o.Bind).Unmap(), moved: make(chan struct{}, 1),
		cluster: o.Cluster.Clone(), links: map[state.NodeID]*link{}, peers: map[state.NodeID]*peerInfo{},
		targets: map[string]*target{}, refusals: map[string]Refusal{}, clones: newClones(),
	}
	rand.Read(g.instance) // never fails, see crypto/rand
	g.readTunnels()
	g.early = newGate(earlyConns, g.isKnown)
	if g.log == nil {
		g.log = slog.New(slog.DiscardHandler)
	}
	if g.now == nil {
		g.now = time.Now
	}
	var err error
	if g.keeper, err = g.newKeeper(); err != nil {
		return nil, fmt.Errorf("set up gossip: %w", err)
	}
	g.monitor = g.newMonitor()
	g.rep.tables, g.rep.budget, g.rep.fresh = o.Store, o.budget, g.fresh
	if g.tokens, err = jointoken.Open(o.StateDir, o.Store, g.now); err != nil {
		// Losing them costs a new token, not starting costs the node.
		g.log.Error("join tokens issued so far are void", "err", err)
	}
	if err := o.Store.SetCluster(g.cluster.ID); err != nil {
		return nil, fmt.Errorf("set up gossip: %w", err)
	}
	g.met = newMetrics(g)
	if o.Registry != nil {
		if err := o.Registry.Register(g.met); err != nil {
			return nil, fmt.Errorf("set up gossip: register metrics: %w", err)
		}
	}
	// Learned so far: what we wrote before, and the clock. Hellos raise it.
	stored := o.Store.Snapshot().Head(g.self).Mark.Epoch
	o.Store.SetEpoch(max(stored+1, uint64(max(0, g.now().Unix()))))
	g.began, g.started = o.Store.Epoch(), g.now().UnixMicro()
	g.monitor.Recall(g.cluster.Absent)
	if g.cluster.ID != "" {
		close(g.named)
	}
	if g.alone() {
		g.markCurrent()
	}
	return g, nil
}

// alone reports whether there is nobody to sync with by design. Join lists
// do not count for the node that made the cluster: it may be the first one up.
func (g *Gossip) alone() bool {
	c := g.Cluster()
	if len(c.Peers) > 0 || c.Dialed && !c.Synced || !c.Bootstrap && len(g.o.Join)+len(c.Seeds) > 0 {
		return false
	}
	for r, n := range state.All[state.Node](g.store.Snapshot()) {
		if r.ID.Owner != g.self && !n.Left {
			return false
		}
	}
	return true
}

// Run takes part in the cluster until ctx ends. It does not leave it: a
// restart is no leave. Only a port that cannot be opened makes it fail, and
// another machine with this node's key: then the error is ErrClone.
func (g *Gossip) Run(ctx context.Context) error {
	if !g.running.CompareAndSwap(false, true) {
		return errors.New("run gossip: it ran already")
	}
	ln, err := g.o.net.listenOn(ctx, g.o.Bind, g.o.SyncPort)
	if err != nil {
		return fmt.Errorf("open the port of replication, which `sync_port` in the cluster block of the Nodefile "+
			"moves: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	g.mu.Lock()
	g.ctx = ctx
	g.syncPort = uint16(ln.Addr().(*net.TCPAddr).Port)
	g.mu.Unlock()
	close(g.listening)

	if g.Cluster().Bootstrap {
		t := time.AfterFunc(2*g.t.sync, g.markSynced)
		defer t.Stop()
	}
	eg, ctx := errgroup.WithContext(ctx)
	eg.Go(func() error { <-ctx.Done(); ln.Close(); return nil })
	eg.Go(func() error {
		return g.o.Part.Loop(ctx, func(ctx context.Context) error { return g.accept(ctx, ln) })
	})
	for _, loop := range []func(context.Context) error{g.dialLoop, g.memberLoop, g.monitor.Run, g.pushLoop, g.syncLoop,
		g.pingLoop, g.saveLoop, g.keeper.Run, g.cloneLoop, g.listenInside, g.joinerLoop} {
		eg.Go(func() error { return g.o.Part.Loop(ctx, loop) })
	}
	err = eg.Wait()
	for _, l := range g.someLinks() {
		l.close(nil)
	}
	g.wg.Wait()
	return err
}

// Synced is closed after the first full sync with any peer, or at once when
// there is nobody to sync with by design: no other node is known. The node that
// made the cluster waits for those it knows of for two intervals of comparison only: it
// must be able to start alone, but should first receive its own records from them.
func (g *Gossip) Synced() <-chan struct{} { return g.synced }

// Current is closed once no peer is known to hold more than this node did at its start. Unlike Synced, it has no timeout.
func (g *Gossip) Current() <-chan struct{} { return g.current }

// markCurrent records that no peer is known to hold more than this node does.
func (g *Gossip) markCurrent() {
	g.markSynced()
	g.currentOnce.Do(func() { close(g.current) })
}

func (g *Gossip) markSynced() {
	g.syncedOnce.Do(func() {
		// A node that was synced once never waits for peers again, so what they
		// sent has to be on disk first.
		if err := g.store.Flush(); err != nil {
			g.log.Error("cluster state not saved", "err", err)
		}
		g.mu.Lock()
		if !g.cluster.Synced && !g.cluster.Bootstrap && g.cluster.ID != "" {
			c := g.cluster.Clone()
			c.Synced = true
			if err := g.save(c); err != nil {
				g.log.Error("cluster not saved", "err", err)
			}
			g.cluster = c
		}
		g.mu.Unlock()
		close(g.synced)
		g.log.Info("cluster state synced")
	})
}

// fresh reports that this node has never held the cluster's tables: being
// equal to it proves nothing.
func (g *Gossip) fresh() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return !g.cluster.Bootstrap && !g.cluster.Synced
}

// save writes the cluster file; g.mu is held.
func (g *Gossip) save(c *identity.Cluster) error {
	g.saving.Lock()
	defer g.saving.Unlock()
	return g.writeCluster(c)
}

func (g *Gossip) writeCluster(c *identity.Cluster) error {
	if g.o.StateDir == "" {
		return nil
	}
	return c.Save(g.o.StateDir)
}

// Cluster returns what is known of the cluster now; the ID is empty until a
// peer has sent it.
func (g *Gossip) Cluster() identity.Cluster {
	g.mu.Lock()
	defer g.mu.Unlock()
	return *g.cluster.Clone()
}

// adoptCluster takes in what a peer's hello says about us and about the cluster.
// It refuses a peer of another cluster.
func (g *Gossip) adoptCluster(h *hello) *refuse {
	g.adopting.Lock()
	defer g.adopting.Unlock()
	g.mu.Lock()
	c := g.cluster.Clone()
	first := c.ID == ""
	switch {
	case c.ID == "" && h.ClusterID == "":
		g.mu.Unlock()
		return &refuse{Code: codeNone, Reason: fmt.Sprintf("neither %s nor %s belongs to a cluster yet: run `nodectl "+
			"init` on one node, the others join it", g.o.Name, h.Name)}
	case c.ID != "" && h.ClusterID != "" && c.ID != h.ClusterID:
		g.mu.Unlock()
		return &refuse{Code: codeCluster, Reason: fmt.Sprintf("%s belongs to %s, %s to %s: they never merge; "+
			"remove cluster.json and state.db in the state directory of the node that should move, "+
			"then join it with a token",
			g.o.Name, label(c.Name, c.ID), h.Name, label(h.Cluster, h.ClusterID))}
	case c.RingID != "" && h.RingID != "" && c.RingID != h.RingID:
		g.mu.Unlock()
		return &refuse{Code: codeRing, Reason: fmt.Sprintf("%s allocates addresses from ring %s, %s from ring %s: "+
			"one of them was restored or set up apart; remove cluster.json and state.db in the state directory of "+
			"one, then join it with a token", g.o.Name,
			c.RingID, h.Name, h.RingID)}
	}
	adopt := c.ID == "" || c.RingID == "" && h.RingID != ""
	if adopt {
		if c.Name != "" && h.Cluster != "" && c.Name != h.Cluster && c.ID == "" {
			g.log.Warn("the cluster has another name than the Nodefile gives", "configured",
				c.Name, "cluster", h.Cluster)
		}
		c.ID, c.RingID = cmp.Or(c.ID, h.ClusterID), cmp.Or(c.RingID, h.RingID)
		c.Name = cmp.Or(h.Cluster, c.Name)
		for _, s := range g.o.Join {
			if !slices.Contains(c.Seeds, s) {
				c.Seeds = append(c.Seeds, s)
			}
		}
		if err := g.save(c); err != nil {
			g.mu.Unlock()
			g.log.Error("cluster not saved", "err", err)
			return &refuse{Code: codeBusy, Reason: g.o.Name + " cannot save what it learned of the cluster: see its log"}
		}
		g.cluster = c
	}
	g.heard = true
	g.mu.Unlock()

	if first { // without g.mu: the store may be running a write that asks for the ring ID
		if err := g.store.SetCluster(c.ID); err != nil { // others refuse our records until the next write
			g.log.Error("own records not signed for the cluster", "err", err)
		}
		close(g.named)
		g.log.Info("joined cluster", "cluster", c.Name, "id", c.ID, "ring", c.RingID, "peer", h.Name)
	}
	if h.Held >= g.store.Epoch() && h.Held < 1<<62 {
		g.store.SetEpoch(h.Held + 1)
	}
	g.greetedOnce.Do(func() { close(g.greeted) })
	return nil
}

// hello makes our hello for a peer.
func (g *Gossip) hello(to state.NodeID) *hello {
	held := g.store.Snapshot().Head(to).Mark.Epoch
	member, _ := g.monitor.Member(to)
	dead := g.monitor.DiedAt(to)
	g.mu.Lock()
	defer g.mu.Unlock()
	return &hello{
		Proto: protoVersion, ClusterID: g.cluster.ID, Cluster: g.cluster.Name, RingID: g.cluster.RingID,
		Node: g.self, Name: g.o.Name, Instance: g.instance, Epoch: g.store.Epoch(), Held: max(held, member.Epoch),
		Addr: g.advertise.String(), GossipPort: g.o.GossipPort, SyncPort: g.syncPort, Bootstrap: g.cluster.Bootstrap,
		Began: g.began, Started: g.started, Dead: dead, Format: state.Format, Features: g.store.Features(),
	}
}

// hostPort completes an address with a default port.
func hostPort(s string, port uint16) string {
	if a, err := netip.ParseAddr(s); err == nil {
		return netip.AddrPortFrom(a, port).String()
	}
	if _, _, err := net.SplitHostPort(s); err == nil {
		return s
	}
	return net.JoinHostPort(s, strconv.Itoa(int(port)))
}

// saveLoop keeps the peers' addresses on disk, so that a node that starts
// finds the others even when its seeds are gone.
func (g *Gossip) saveLoop(ctx context.Context) error {
	var saved uint64 // revision
	err := every(ctx, 5*g.t.sync, func() {
		if rev := g.store.Snapshot().Rev(); (saved == 0 || !g.large() || rev != saved && !g.Busy()) && g.savePeers() {
			saved = rev
		}
	})
	g.savePeers()
	return err
}

// savePeers reports whether the file is up to date.
func (g *Gossip) savePeers() bool {
	addrs := g.peerAddrs()
	_, left := g.recorded()
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(addrs) == 0 {
		// Without a known peer the saved addresses stay, except those of nodes that left.
		gone := slices.Collect(maps.Values(left))
		addrs = slices.DeleteFunc(slices.Clone(g.cluster.Peers), func(s string) bool {
			a, err := netip.ParseAddrPort(s)
			return err == nil && slices.Contains(gone, a)
		})
	}
	dead, sure := g.monitor.Absent()
	if !sure {
		dead = g.cluster.Absent
	}
	if g.cluster.ID == "" || slices.Equal(addrs, g.cluster.Peers) &&
		maps.EqualFunc(dead, g.cluster.Absent, time.Time.Equal) {
		return g.cluster.ID != ""
	}
	c := g.cluster.Clone()
	c.Peers, c.Absent = addrs, dead
	// Replication needs g.mu, and must go on while the disk hangs.
	was := g.cluster
	g.saving.Lock()
	g.mu.Unlock()
	err := g.writeCluster(c)
	g.saving.Unlock()
	g.mu.Lock()
	if err != nil {
		if g.logRate.allow("save", g.now()) {
			g.log.Error("peer addresses not saved", "err", err)
		}
		return false
	}
	if g.cluster == was { // otherwise a later save has replaced this one
		g.cluster = c
	}
	return g.cluster == c
}

// drain discards a bounded amount of input before it closes a connection, so that
// a reset does not take our last frame away.
func drain(c net.Conn, d time.Duration) {
	if t, ok := c.(*tls.Conn); ok {
		t.CloseWrite()
	}
	c.SetDeadline(time.Now().Add(d))
	io.CopyN(io.Discard, c, 2*maxEarly)
	c.Close()
}

// logLimiter lets one message of each key pass a minute. The zero value is
// ready; it is safe for concurrent use.
type logLimiter struct {
	mu   sync.Mutex
	last map[string]time.Time
}

func (l *logLimiter) allow(key string, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if t, ok := l.last[key]; ok && now.Sub(t) < time.Minute && !now.Before(t) {
		return false
	}
	if l.last == nil || len(l.last) > 1024 {
		l.last = map[string]time.Time{}
	}
	l.last[key] = now
	return true
}

// label is how messages name a cluster.
func label(name, id string) string {
	switch {
	case id == "":
		return "no cluster yet"
	case name == "":
		return fmt.Sprintf("cluster %s", id)
	}
	return fmt.Sprintf("cluster %q (%s)", name, id)
}
