// Package liveness decides which nodes live, and keeps the store's liveness table true. It weighs what the membership
// reports against signs of life on links, signed records, and reports of peers. It opens no socket.
package liveness

import (
	"cmp"
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"nodenet/internal/base/reconcile"
	"nodenet/internal/state"
)

// Timings are the durations that the decisions depend on.
type Timings struct {
	Probe time.Duration // between the membership's probes
	Life  time.Duration // for which a frame on a link shows that its sender is there
	Hold  time.Duration // for which a dead node keeps serving
	Keep  time.Duration // for which a node keeps serving while only its kernel responds
	Grace time.Duration // for which a node not seen since our start keeps serving after we met another one
	Ask   time.Duration // longest pause between questions to peers about who lives
}

// Options configures a Monitor. All fields are needed. Only Run calls the functions, and never with the Monitor's
// lock held.
type Options struct {
	Store   *state.Store
	Logger  *slog.Logger
	Timings Timings

	// Heard returns the last sign of life of each node on a link.
	Heard func() map[state.NodeID]time.Time
	// Addrs returns the address from which each connected node speaks.
	Addrs func() map[state.NodeID]netip.Addr
	// Ask asks a peer which of some nodes live, without waiting. The answer goes to Confirm.
	Ask func(context.Context, []state.NodeID)
	// Probe probes the kernel of a node, and waits for the result. Several calls run at once.
	Probe func(context.Context, state.NodeID) Kernel
	// Slack returns the time to add to timeouts, because this node is late itself.
	Slack func() time.Duration
	// Pace waits after work that began at some time, so that events that come meanwhile share the next pass.
	Pace func(ctx context.Context, began time.Time)
	// NodesChanged is called after a change in the records of nodeKinds, with the nodes whose records were dropped.
	NodesChanged func(expired []state.NodeID)
	// Withdrawn is called after a node has stopped serving.
	Withdrawn func()
}

// Monitor is one node's view of who lives. It is safe for concurrent use. Its lock is the innermost one: callers may
// hold their own.
type Monitor struct {
	o    Options
	wake chan struct{}

	mu    sync.Mutex
	track *tracker
}

// New returns a Monitor that knows of no node yet.
func New(o Options) *Monitor {
	m := &Monitor{o: o, wake: make(chan struct{}, 1), track: newTracker(o.Store.Self(), o.Timings, time.Now())}
	m.track.mark = func(id state.NodeID) state.Mark { return o.Store.Snapshot().Head(id).Mark }
	return m
}

// Wake makes Run look again, for example because a link began or ended. The methods that change something do it
// themselves.
func (m *Monitor) Wake() { reconcile.Wake(m.wake) }

// Table returns the liveness of all nodes, this one included, as last computed. It is not to be changed.
func (m *Monitor) Table() map[state.NodeID]state.Live {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.track.live
}

// Size returns the number of nodes in Table, without former members.
func (m *Monitor) Size() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.track.size
}

// Frozen reports whether withdrawals are held back after a mass loss.
func (m *Monitor) Frozen() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.track.freeze != nil
}

// Hold returns how much longer services prefer other nodes to a flapping one.
func (m *Monitor) Hold(id state.NodeID) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.track.hold(id, time.Now())
}

// Run keeps the store's liveness table true until ctx ends.
func (m *Monitor) Run(ctx context.Context) error {
	var probes sync.WaitGroup
	defer probes.Wait()
	feed := m.o.Store.Subscribe()
	defer feed.Close()
	timer := time.NewTimer(0)
	defer timer.Stop()
	var last map[state.NodeID]state.Live
	var questions pace
	nodes := nodesOf(m.o.Store.Snapshot())
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		case <-m.wake:
		case <-feed.C():
			changed, all, sn := feed.Take()
			returns := false
			for i := 0; !all && i < len(changed); i++ {
				all = slices.Contains(nodeKinds, changed[i].ID.Kind)
				returns = returns || changed[i].ID.Class == state.Owner && m.Returns(changed[i].ID.Owner)
			}
			switch {
			case all:
				expired := slices.DeleteFunc(nodes.known, func(id state.NodeID) bool { return sn.Has(state.SelfID(id)) })
				nodes = nodesOf(sn)
				m.drop(expired)
				m.o.NodesChanged(expired)
			case !returns:
				continue
			}
		}
		began := time.Now()
		timer.Reset(min(m.update(nodes, &last), m.settleDoubts(ctx, &questions)))
		m.probeSilent(ctx, &probes)
		m.o.Pace(ctx, began)
	}
}

// drop removes what is remembered of nodes, unless they are in the membership.
func (m *Monitor) drop(ids []state.NodeID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, id := range ids {
		if p := m.track.members[id]; p == nil || !p.Up {
			delete(m.track.members, id)
			delete(m.track.copies, id)
			delete(m.track.base, id)
		}
	}
}

// nodeKinds are the records that say which nodes there are, and where.
var nodeKinds = []state.Kind{
	state.KindNode, state.KindEvicted, state.KindForgotten, state.KindEncryption, state.KindWireGuard,
}

// nodeList is what Run wants of the node records.
type nodeList struct {
	known     []state.NodeID
	left      map[state.NodeID]bool
	names     map[state.NodeID]string
	forgotten int // of known, and not in left
	// owners has the node whose record names an address; empty: several do.
	owners map[netip.Addr]state.NodeID
}

func nodesOf(sn *state.Snapshot) *nodeList {
	l := &nodeList{left: map[state.NodeID]bool{}, names: map[state.NodeID]string{}, owners: map[netip.Addr]state.NodeID{}}
	for r, n := range state.All[state.Node](sn) {
		l.known = append(l.known, r.ID.Owner)
		if n.Left {
			l.left[r.ID.Owner] = true
		}
		l.names[r.ID.Owner] = n.Name
		for _, a := range []netip.Addr{n.Advertise, n.Underlay} {
			other, named := l.owners[a]
			l.owners[a] = r.ID.Owner
			if named && other != r.ID.Owner {
				l.owners[a] = ""
			}
		}
	}
	for r := range state.Claims[state.Evicted](sn) {
		if id := state.NodeID(r.ID.Key); id != sn.Self() {
			l.left[id] = true
		}
	}
	gone := sn.Gone()
	for _, id := range l.known {
		if gone.Node(id) && !l.left[id] {
			l.forgotten++
		}
	}
	return l
}

// update computes and publishes the liveness, and returns when to do so again at the latest.
func (m *Monitor) update(nodes *nodeList, last *map[state.NodeID]state.Live) time.Duration {
	heard, slack := m.o.Heard(), m.o.Slack()
	m.mu.Lock()
	m.track.slack, m.track.forgotten = slack, nodes.forgotten
	wasFrozen := m.track.freeze != nil
	live, next := m.track.compute(time.Now(), nodes.known, nodes.left, heard)
	frozen := m.track.freeze != nil
	m.mu.Unlock()
	for id, addr := range m.o.Addrs() {
		// Links come and go all the time, and each change of the table wakes every part of the daemon.
		if x, ok := live[id]; ok && nodes.owners[addr] != id {
			x.Addr = addr
			live[id] = x
		}
	}
	changed, withdrawn := len(live) != len(*last), false
	for id, l := range live {
		old, ok := (*last)[id]
		if ok && old == l {
			continue
		}
		changed, withdrawn = true, withdrawn || old.Serving && !l.Serving
		if id != m.track.self && old.State != l.State {
			m.o.Logger.Info("node "+l.State.String(), "peer", cmp.Or(nodes.names[id], id.Short()), "node", id)
		} else if ok && old.Serving && !l.Serving {
			m.o.Logger.Warn("node withdrawn from answers and backends", "peer", cmp.Or(nodes.names[id], id.Short()),
				"node", id, "state", l.State.String())
		}
	}
	if frozen != wasFrozen {
		if frozen {
			m.o.Logger.Warn("over half of the nodes were lost at once: assuming that this node is cut off, " +
				"withdrawals are frozen")
		} else {
			m.o.Logger.Info("withdrawals are no longer frozen")
		}
	}
	if changed {
		m.o.Store.SetLiveness(live)
		*last = live
	}
	if withdrawn {
		m.o.Withdrawn()
	}
	return next
}
