package ipam

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/bubble"
)

// TestCluster runs nodes that join, allocate, release, donate, leave and
// crash at any write, over a network that loses requests and replies and
// spreads records in part and in any order. After each step it looks at what
// is durable anywhere.
func TestCluster(t *testing.T) {
	simulate(t, 2, 4, func(t *rapid.T, m *sim) map[string]func(*rapid.T) {
		return map[string]func(*rapid.T){
			"":          m.check,
			"allocate":  m.allocate,
			"allocates": m.allocateTogether,
			"release":   m.release,
			"service":   m.service,
			"merge":     m.merge,
			"grow":      m.grow,
			"ahead":     m.ahead,
			"close":     m.closeBlocks,
			"crash":     m.crash,
			"leave":     m.leave,
			"die":       m.die,
			"forget":    m.forget,
			"confirm":   m.confirm,
			"later":     m.later,
			"return":    m.comeBack,
			"give way":  m.giveWay,
		}
	})
}

// simulate runs random steps of a cluster of some nodes. The
// clock stands still and goroutines run in a known order (synctest), so that a
// failure can be replayed.
func simulate(t *testing.T, atLeast, atMost int, steps func(*rapid.T, *sim) map[string]func(*rapid.T)) {
	defer bubble.Serialize()()
	rapid.Check(t, func(t *rapid.T) {
		rapid.SyncTest(t, func(t *rapid.T) {
			c := newCluster(t, rapid.IntRange(atLeast, atMost).Draw(t, "nodes"))
			defer c.close()
			found(t, c.nodes[0], simSpecs...)
			m := &sim{cluster: c, acked: map[state.ID]netip.Addr{}, vips: map[string]state.VIP{}}
			actions := steps(t, m)
			if rapid.Bool().Draw(t, "compaction") {
				m.upgrade(t)
				actions["compact"] = m.compact
			}
			t.Repeat(actions)
		})
	})
}

type sim struct {
	*cluster
	serial int
	mu     sync.Mutex              // of acked, while nodes write together
	acked  map[state.ID]netip.Addr // endpoints whose attach was acknowledged
	vips   map[string]state.VIP    // services whose allocation was
}

// pick picks a node that suits, or nil. No action calls t.Skip, which would
// end most runs after a few steps: what does not apply does nothing.
func (m *sim) pick(t *rapid.T, label string, suits func(*simNode) bool) *simNode {
	var list []*simNode
	for _, n := range m.nodes {
		if suits(n) {
			list = append(list, n)
		}
	}
	if len(list) == 0 {
		return nil
	}
	return list[rapid.IntRange(0, len(list)-1).Draw(t, label)]
}

// peer picks another node that this one reaches, or nil.
func (m *sim) peer(t *rapid.T, n *simNode, label string) *simNode {
	return m.pick(t, label, func(o *simNode) bool { return o != n && !o.left && o.reaches(n) })
}

// node picks one that runs. A third of the time it will crash at its next commit.
func (m *sim) node(t *rapid.T) *simNode {
	return m.nodeThat(t, func(*simNode) bool { return true })
}

// nodeThat is node for one that suits, or nil.
func (m *sim) nodeThat(t *rapid.T, suits func(*simNode) bool) *simNode {
	n := m.pick(t, "node", func(n *simNode) bool { return !n.left && !n.down && suits(n) })
	if n == nil {
		return nil
	}
	f := rapid.SampledFrom([]fault{noFault, noFault, noFault, noFault, crashBefore, crashAfter}).Draw(t, "fault")
	n.log.crashNext(f)
	m.loss = func() loss {
		return rapid.SampledFrom([]loss{noLoss, noLoss, noLoss, requestLost, replyLost}).Draw(t, "loss")
	}
	return n
}

func (m *sim) request(t *rapid.T) Request {
	m.serial++
	r := Request{
		Network: podsNet, RingID: ringID, ID: fmt.Sprintf("ep%d", m.serial), Namespace: "default", Now: time.Now(),
		Rest: rapid.SampledFrom([]time.Duration{-1, time.Hour}).Draw(t, "rest"),
	}
	switch rapid.IntRange(0, 7).Draw(t, "network") {
	case 0, 1:
		r.Network = lateNet
	case 2, 3: // by a Nodefile in which the range has changed
		r.Network.Prefix = movedPods
	}
	if rapid.IntRange(0, 4).Draw(t, "wanted") == 0 {
		r.Want = addrIn(r.Network.Prefix, rapid.IntRange(0, 63).Draw(t, "want"))
	}
	return r
}

func addrIn(p netip.Prefix, i int) netip.Addr {
	a := p.Addr()
	for range i {
		a = a.Next()
	}
	return a
}

// expected lists the errors that may end a step; everything else is a fault.
func expected(err error) bool {
	for _, e := range []error{ErrNeedSpace, ErrExhausted, ErrInUse, ErrNotOurs, ErrNoRing, errCrash, errLost, context.DeadlineExceeded} {
		if errors.Is(err, e) {
			return true
		}
	}
	return err == nil
}

func (m *sim) try(t *rapid.T, n *simNode, r Request, indexed bool) {
	allocate := new(Allocator).Allocate
	if indexed {
		allocate = n.alloc.Allocate
	}
	g, err := attach(n.store, n.id, allocate, r)
	if need := (*NeedSpaceError)(nil); errors.As(err, &need) {
		if err = Grow(context.Background(), n.store, n.id, ringID, NetworkSpec(r.Network), need.Want, m); err == nil {
			g, err = attach(n.store, n.id, allocate, r)
		}
	}
	if !expected(err) {
		t.Fatalf("allocate: %v", err)
	}
	if err == nil {
		m.acked[state.ID{Class: state.Owner, Kind: state.KindEndpoint, Owner: n.id, Key: r.ID}] = g.Addr
	}
}

func (m *sim) allocate(t *rapid.T) {
	n, r := m.node(t), m.request(t)
	m.try(t, n, r, rapid.Bool().Draw(t, "indexed"))
	m.reopen(t)
}

// allocateTogether makes writes that share a group commit: they queue up, in
// order, while another one holds the store.
func (m *sim) allocateTogether(t *rapid.T) {
	n := m.node(t)
	writes := []func(){func() {
		a := Ask{Spec: simSpecs[0], RingID: ringID, To: m.nodes[(len(m.nodes)+1)%len(m.nodes)].id}
		if a.To != n.id {
			_, _ = ServeAsk(context.Background(), n.store, n.id, ringID, a)
		}
	}}
	for range 4 {
		r := m.request(t)
		allocate := n.alloc.Allocate
		if rapid.IntRange(0, 3).Draw(t, "pure") == 0 {
			allocate = new(Allocator).Allocate
		}
		writes = append(writes, func() {
			if g, err := attach(n.store, n.id, allocate, r); err == nil {
				m.mu.Lock()
				defer m.mu.Unlock()
				m.acked[state.ID{Class: state.Owner, Kind: state.KindEndpoint, Owner: n.id, Key: r.ID}] = g.Addr
			}
		})
	}
	var wg sync.WaitGroup
	queued := make(chan struct{})
	wg.Go(func() {
		_ = write(n.store, func(*state.Snapshot) ([]state.Op, error) { <-queued; return nil, nil })
	})
	synctest.Wait()
	for _, w := range writes {
		wg.Go(w)
		synctest.Wait()
	}
	close(queued)
	wg.Wait()
	m.reopen(t)
}

func (m *sim) release(t *rapid.T) {
	n := m.node(t)
	var ids []state.ID
	for rec := range state.All[state.Endpoint](n.store.Snapshot()) {
		if rec.ID.Owner == n.id {
			ids = append(ids, rec.ID)
		}
	}
	if len(ids) == 0 {
		return
	}
	id := rapid.SampledFrom(ids).Draw(t, "endpoint")
	err := write(n.store, func(sn *state.Snapshot) ([]state.Op, error) {
		return n.alloc.Release(sn, n.id, id.Key, time.Now()), nil
	})
	if !expected(err) {
		t.Fatalf("release: %v", err)
	}
	delete(m.acked, id) // whether it was heard or not
	m.reopen(t)
}

func (m *sim) service(t *rapid.T) {
	n := m.node(t)
	m.serial++
	key := fmt.Sprintf("default/svc%d", m.serial)
	var v state.VIP
	once := func() error {
		return write(n.store, func(sn *state.Snapshot) ([]state.Op, error) {
			addr, err := NewPicker(sn, n.id, ringID).VIP(vipRange, []netip.Addr{resolver}, netip.Addr{})
			if err != nil {
				return nil, err
			}
			p1, err := NewPicker(sn, n.id, ringID).NodePort(30000, 30015, 0)
			if err != nil {
				return nil, err
			}
			v = state.VIP{Addr: addr, NodePorts: map[string]uint16{"80/tcp": p1}}
			return []state.Op{state.Put(state.Cluster, state.KindVIP, key, v)}, nil
		})
	}
	err := once()
	for range 2 {
		if need := (*NeedSpaceError)(nil); errors.As(err, &need) {
			spec := simSpecs[1]
			if need.Ring == state.RingNodePorts {
				spec = simSpecs[2]
			}
			if err = Grow(context.Background(), n.store, n.id, ringID, spec, need.Want, m); err == nil {
				err = once()
			}
		}
	}
	if !expected(err) {
		t.Fatalf("service: %v", err)
	}
	if err == nil {
		m.vips[key] = v
	}
	m.reopen(t)
}

func (m *sim) merge(t *rapid.T) {
	from := m.node(t)
	to := m.peer(t, from, "to")
	if to == nil {
		return
	}
	all := rapid.Bool().Draw(t, "all")
	mask := rapid.Uint64().Draw(t, "mask")
	keep := func(i int) bool { return all || mask>>(i%64)&1 == 1 }
	merge(t, from, to, keep, rapid.IntRange(0, 3).Draw(t, "limit"))
	m.reopen(t)
}

func (m *sim) grow(t *rapid.T) {
	n := m.node(t)
	var want netip.Prefix
	if rapid.Bool().Draw(t, "wanted") {
		want = netip.PrefixFrom(addrIn(podsNet.Prefix, 8*rapid.IntRange(0, 7).Draw(t, "block")), 29)
	}
	if err := Grow(context.Background(), n.store, n.id, ringID, NetworkSpec(podsNet), want, m); !expected(err) {
		t.Fatalf("grow: %v", err)
	}
	m.reopen(t)
}

func (m *sim) ahead(t *rapid.T) {
	n := m.node(t)
	err := write(n.store, func(sn *state.Snapshot) ([]state.Op, error) {
		return ahead(n.alloc, sn, n.id, ringID, podsNet), nil
	})
	if !expected(err) {
		t.Fatalf("open ahead: %v", err)
	}
	m.reopen(t)
}

func (m *sim) closeBlocks(t *rapid.T) {
	n := m.node(t)
	err := write(n.store, func(sn *state.Snapshot) ([]state.Op, error) {
		return n.alloc.CloseBlocks(sn, n.id, time.Now().Add(time.Hour)), nil
	})
	if !expected(err) {
		t.Fatalf("close blocks: %v", err)
	}
	m.reopen(t)
}

func (m *sim) crash(t *rapid.T) {
	n := m.node(t)
	n.close()
	n.open(t)
}

// leave hands everything of a node to another one. Its workloads are gone by then.
func (m *sim) leave(t *rapid.T) {
	n := m.node(t)
	heir := m.peer(t, n, "heir")
	if heir == nil || rapid.IntRange(0, 9).Draw(t, "really") != 0 {
		return
	}
	err := write(n.store, func(sn *state.Snapshot) ([]state.Op, error) {
		var ops []state.Op
		for rec := range state.All[state.Endpoint](sn) {
			if rec.ID.Owner == n.id {
				ops = append(ops, state.Del(state.Owner, state.KindEndpoint, rec.ID.Key))
				delete(m.acked, rec.ID)
			}
		}
		return ops, nil
	})
	if err == nil {
		err = HandOver(context.Background(), n.store, n.id, ringID, heir.id, m)
	}
	if !expected(err) {
		t.Fatalf("leave: %v", err)
	}
	n.left = err == nil
	m.reopen(t)
}

// Take implements Heir.
func (m *sim) Take(_ context.Context, to state.NodeID, recs []state.Record) error {
	l := m.loss()
	if l == requestLost {
		return errLost
	}
	_, err := m.byID[to].store.Merge(wire(recs), true)
	if l == replyLost {
		return errLost
	}
	return err
}

// check is the invariant over all that is durable anywhere.
func (m *sim) check(t *rapid.T) {
	all, done := m.union(t)
	defer done()
	for _, want := range append(simSpecs, NetworkSpec(lateNet)) {
		r := Resolve(all, want.Ring, ringID)
		if r == nil {
			if want.Ring == lateNet.Name {
				continue
			}
			t.Fatalf("ring %s is gone", want.Ring)
		}
		at := want.Prefix.Addr()
		for _, p := range r.Parts {
			if want.Ring == podsNet.Name && p.From == movedPods.Addr() && at == spec.Last(want.Prefix).Next() {
				at, want.Prefix = p.From, movedPods
			}
			if p.From != at || p.To.Compare(p.From) < 0 || p.Owner == "" || len(p.Contested) > 0 {
				t.Fatalf("ring %s: part %+v after %s", want.Ring, p, at)
			}
			at = p.To.Next()
		}
		if at != spec.Last(want.Prefix).Next() {
			t.Fatalf("ring %s ends at %s", want.Ring, at)
		}
		for _, n := range m.nodes {
			n.away = n.away || n.down || n.cut
			if n.down || m.lags(all, n.id) {
				continue // what it believes counts when it has heard
			}
			mine := Resolve(n.store.Snapshot(), want.Ring, ringID)
			if mine == nil {
				continue
			}
			// Nothing is given out yet of what rests, so that it does no harm
			// not to have heard of it.
			rests := normal(append(r.quarantine(time.Now()), mine.quarantine(time.Now())...))
			if extra := subtract(subtract(mine.owned(n.id), r.owned(n.id)), rests); len(extra) > 0 {
				t.Fatalf("ring %s: %s believes it owns %v", want.Ring, n.id.Short(), extra)
			}
		}
	}
	m.checkAddresses(t, all)
	m.checkServices(t, all)
	m.checkClaims(t, all)
}

func (m *sim) checkAddresses(t *rapid.T, all *state.Snapshot) {
	type key struct {
		network string
		addr    netip.Addr
	}
	blocks := map[string][]state.Block{}
	owner := map[netip.Prefix]state.NodeID{}
	gone := all.Gone()
	for rec, b := range state.All[state.Block](all) {
		if gone.Record(&rec) || m.lags(all, rec.ID.Owner) {
			continue
		}
		for _, o := range blocks[b.Network] {
			if o.Prefix.Overlaps(b.Prefix) {
				t.Fatalf("blocks %s and %s overlap", o.Prefix, b.Prefix)
			}
		}
		blocks[b.Network] = append(blocks[b.Network], *b)
		owner[b.Prefix] = rec.ID.Owner
		r := Resolve(all, b.Network, ringID)
		if _, rests := r.resting(rangeOf(b.Prefix), time.Now()); !rests && !r.Owns(rec.ID.Owner, b.Prefix) {
			t.Fatalf("block %s is open at %s, who does not own it", b.Prefix, rec.ID.Owner.Short())
		}
	}
	held := map[key]state.ID{}
	for rec, ep := range state.All[state.Endpoint](all) {
		if !ep.Ready && !m.byID[rec.ID.Owner].away {
			t.Fatalf("%s is drained, though its node was never away: %s", rec.ID, ep.Why)
		}
		if gone.Record(&rec) || m.lags(all, rec.ID.Owner) || !ep.Ready {
			continue
		}
		for _, a := range ep.Addrs {
			k := key{ep.Network, a}
			if other, ok := held[k]; ok {
				t.Fatalf("%s given to %s and %s", a, other, rec.ID)
			}
			held[k] = rec.ID
			if p := netip.PrefixFrom(a, 29).Masked(); owner[p] != rec.ID.Owner {
				t.Fatalf("%s of %s lies in no block of its node", a, rec.ID)
			}
		}
	}
	for id, a := range m.acked {
		ep, ok := state.Lookup[state.Endpoint](all, id)
		if !ok || ep.Addrs[0] != a {
			t.Fatalf("acknowledged endpoint %s with %s is lost", id, a)
		}
	}
}

func (m *sim) checkServices(t *rapid.T, all *state.Snapshot) {
	addrs, ports := map[netip.Addr]string{}, map[uint16]string{}
	for rec, v := range state.All[state.VIP](all) {
		if m.lags(all, rec.Version.Node) {
			continue
		}
		if o, ok := addrs[v.Addr]; ok {
			t.Fatalf("VIP %s given to %s and %s", v.Addr, o, rec.ID.Key)
		}
		addrs[v.Addr] = rec.ID.Key
		for _, p := range v.NodePorts {
			if o, ok := ports[p]; ok {
				t.Fatalf("node port %d given to %s and %s", p, o, rec.ID.Key)
			}
			ports[p] = rec.ID.Key
		}
	}
	for key, v := range m.vips {
		if rec, ok := all.Get(state.ID{Class: state.Cluster, Kind: state.KindVIP, Key: key}); ok && m.lags(all, rec.Version.Node) {
			continue
		}
		if addrs[v.Addr] != key {
			t.Fatalf("acknowledged VIP %s of %s is lost", v.Addr, key)
		}
	}
}
