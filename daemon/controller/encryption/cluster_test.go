package encryption

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/controller/network"
	"nodenet/gossip/identity"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/bubble"
)

// cluster is several Switches with tables of their own, in a bubble of package synctest.
type cluster struct {
	t     *testing.T
	nodes []*node

	mu sync.Mutex // for the faults of all nodes
}

// node has a kernel that takes half a second for each phase.
type node struct {
	*Switch
	c        *cluster
	name     string
	registry *prometheus.Registry

	faults
	applied uint64
	phase   state.Phase
	changed time.Time
	pending *state.View
	awaited map[uint64]time.Time // when each revision was first waited for
}

type faults struct {
	dead    bool   // no other node reaches it, and they know it
	stuck   bool   // its kernel takes no changes
	slow    bool   // its records keep changing, and it needs seconds for each revision
	unheard bool   // it has just started
	way     string // the kind of its ways; empty: direct
}

// withCluster runs a test. The nodes are node1 and so on, at 10.0.0.1 and so on.
func withCluster(t *testing.T, size int, test func(*cluster)) {
	bubble.Test(t, func(t *testing.T) {
		c := &cluster{t: t}
		for i := range size {
			c.add(fmt.Sprint("node", i+1), netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}))
		}
		c.exchange()
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer stop()
		for _, n := range c.nodes {
			running.Go(func() { _ = n.Run(ctx) })
			running.Go(func() { _ = n.RunTrials(ctx) })
			running.Go(func() { _ = n.RunAutomatic(ctx) })
		}
		running.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(250 * time.Millisecond) {
				c.exchange()
			}
		})
		test(c)
	})
}

func (c *cluster) add(name string, at netip.Addr) {
	id, err := identity.New()
	c.must(err)
	store, err := state.NewStore(state.Options{Self: id.ID, Epoch: 1})
	c.must(err)
	c.t.Cleanup(func() { store.Close() })
	cfg, err := config.Parse("", strings.NewReader(""), config.Env{Hostname: name})
	c.must(err)
	n := &node{c: c, name: name, registry: prometheus.NewRegistry(), awaited: map[uint64]time.Time{}}
	env := controller.Env{Self: id.ID, Store: store, Config: cfg, Log: slog.New(slog.DiscardHandler), Peers: n,
		Declared: make(chan struct{}), Wait: n.wait}
	close(env.Declared)
	n.Switch = New(Options{Env: env, Ways: n, Registry: n.registry, Overlap: network.New(env).Overlap,
		Heard: func() bool { return !n.has().unheard }})
	n.put(state.Put(state.Owner, state.KindNode, "self", state.Node{Name: name, Advertise: at, Features: state.Features()}),
		state.Put(state.Owner, state.KindNetwork, "pods", cfg.Networks[0]))
	c.nodes = append(c.nodes, n)
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Error(err)
	}
}

func (n *node) put(ops ...state.Op) {
	_, err := n.Store.Write(context.Background(), func(*state.Snapshot) ([]state.Op, error) { return ops, nil })
	n.c.must(err)
}

// edit changes the node's own record.
func (n *node) edit(change func(*state.Node)) {
	rec := n.Store.Snapshot().View().NodeByID(n.Self).Node
	change(&rec)
	n.put(state.Put(state.Owner, state.KindNode, "self", rec))
	time.Sleep(time.Second)
}

func (n *node) has() faults {
	n.c.mu.Lock()
	defer n.c.mu.Unlock()
	return n.faults
}

// set changes the node's faults, and lets the others notice.
func (n *node) set(f faults) {
	n.c.mu.Lock()
	n.faults = f
	n.c.mu.Unlock()
	time.Sleep(time.Second)
}

func (n *node) putKey(nat bool) {
	n.put(state.Put(state.Owner, state.KindWireGuard, "self", state.WireGuard{PublicKey: []byte(n.name + strings.Repeat("k", 27)),
		Addr: state.TunnelAddrs(n.Self, n.record().Range)[0], Port: 7947, NAT: nat}))
}

func (n *node) record() state.Encryption { return n.Store.Snapshot().Encryption() }

// exchange replicates the tables, lets the kernels follow, and checks that all living nodes can exchange packets.
func (c *cluster) exchange() {
	var phases []state.Phase
	for _, n := range c.nodes {
		live := map[state.NodeID]state.Live{}
		for _, o := range c.nodes {
			switch {
			case o == n:
			case n.has().dead || o.has().dead:
				live[o.Self] = state.Live{State: state.Dead}
			default:
				live[o.Self] = state.Live{State: state.Alive, Serving: true}
				n.copyFrom(o)
			}
		}
		n.Store.SetLiveness(live)
		v := n.Store.Snapshot().View()
		if v.Encryption.Phase != state.PhaseOff && v.NodeByID(n.Self).WireGuard == nil {
			n.putKey(false)
		} else if v.Encryption.Phase != state.PhaseOff && n.has().slow {
			n.putKey(!v.NodeByID(n.Self).WireGuard.NAT)
		}
		c.mu.Lock()
		if n.pending != nil && !n.stuck && time.Since(n.changed) >= 500*time.Millisecond {
			n.applied, n.phase, n.pending = n.pending.Rev, n.pending.Encryption.Phase, nil
		}
		if n.pending == nil && v.Encryption.Phase != n.phase {
			n.pending, n.changed = v, time.Now()
		} else if n.pending == nil {
			n.applied = v.Rev
		}
		if !n.dead && !n.stuck && !n.unheard {
			phases = append(phases, n.phase)
		}
		c.mu.Unlock()
	}
	if len(phases) > 0 && slices.Max(phases)-slices.Min(phases) > 1 {
		c.t.Errorf("the kernels are in the phases %v", phases)
	}
}

func (n *node) copyFrom(o *node) {
	from := o.Store.Snapshot()
	if r, ok := from.Get(state.EncryptionID); ok {
		_, err := n.Store.Merge([]state.Record{r}, false)
		n.c.must(err)
	}
	if have := n.Store.Snapshot().Head(o.Self).Mark; have != from.Head(o.Self).Mark {
		_, err := n.Store.MergeDelta(from.Delta(o.Self, have, 0))
		n.c.must(err)
	}
}

func (n *node) wait(ctx context.Context, rev uint64) error {
	for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		n.c.mu.Lock()
		if n.awaited[rev].IsZero() {
			n.awaited[rev] = time.Now()
		}
		applied := n.applied >= rev && (!n.slow || time.Since(n.awaited[rev]) >= 3*time.Second)
		n.c.mu.Unlock()
		if applied {
			return nil
		}
	}
	return ctx.Err()
}

func (c *cluster) byID(id state.NodeID) *node {
	return c.nodes[slices.IndexFunc(c.nodes, func(n *node) bool { return n.Self == id })]
}

// ranked returns the nodes in the order in which they are chosen.
func (c *cluster) ranked() (list []*node) {
	for _, n := range c.nodes[0].Store.Snapshot().View().Ranked(task, func(*state.NodeView) bool { return true }) {
		list = append(list, c.byID(n.ID))
	}
	return list
}

func (n *node) Synced() <-chan struct{} { return nil }

func (n *node) Call(ctx context.Context, to state.NodeID, method string, req []byte) ([]byte, error) {
	if o := n.c.byID(to); !n.has().dead && !o.has().dead {
		return o.Handlers()[method](ctx, n.Self, req)
	}
	return nil, errors.New("not connected")
}

func (n *node) Way(id state.NodeID) *api.EncryptedWay {
	if o := n.Store.Snapshot().View().NodeByID(id); o == nil || o.Self || o.WireGuard == nil {
		return nil
	}
	for _, end := range []*node{n, n.c.byID(id)} {
		if kind := end.has().way; kind != "" {
			return &api.EncryptedWay{Kind: kind}
		}
	}
	return &api.EncryptedWay{Kind: api.WayDirect}
}

func (n *node) Try(ctx context.Context) (failed []state.NodeID) {
	for _, o := range n.c.nodes {
		if w := n.Way(o.Self); w != nil && w.Kind == api.WayNone {
			failed = append(failed, o.Self)
		}
	}
	if len(failed) > 0 {
		<-ctx.Done()
	}
	return failed
}

// run is a command. It returns the outcome, with a refusal as its error, and the phases that were reported.
func (n *node) run(q api.EncryptionRequest) (api.Encryption, []string) {
	if err := n.Want(n.c.t.Context(), q); err != nil {
		return api.Encryption{Error: err.Error()}, nil
	}
	if q.Timeout == 0 {
		q.Timeout = spec.Duration(5 * time.Minute)
	}
	var phases []string
	end := n.Await(n.c.t.Context(), q, func(p api.Encryption) { phases = append(phases, p.Phase) })
	return end, slices.Compact(phases)
}

// want runs a command, whose error must have some texts. Without any it must succeed.
func (n *node) want(q api.EncryptionRequest, texts ...string) api.Encryption {
	n.c.t.Helper()
	end, _ := n.run(q)
	if len(texts) == 0 && (!end.Done || end.Phase != q.Wanted) {
		n.c.t.Errorf("%+v: %+v", q, end)
	}
	for _, text := range texts {
		if end.Done || !strings.Contains(end.Error, text) {
			n.c.t.Errorf("%+v: error %q, want %q in it", q, end.Error, text)
		}
	}
	return end
}

// wantPhase checks the kernels of some nodes.
func (c *cluster) wantPhase(p state.Phase, nodes ...*node) {
	c.t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, n := range nodes {
		if n.phase != p {
			c.t.Errorf("%s is in phase %s, want %s", n.name, n.phase, p)
		}
	}
}
