package gossip

import (
	"context"
	"maps"
	"slices"
	"time"

	"nodenet/internal/base/reconcile"
	"nodenet/internal/state"
)

// A node that starts cannot tell a dead node from one that it has not met yet,
// and would use its records for the whole grace. Two sources know better: what
// this node knew when it last ran, and its peers. Any sign of life that the node
// gets itself counts more.

// absent returns the nodes whose records are not used although they never left,
// and since when they are dead; g.mu is held.
func (g *Gossip) absent() map[state.NodeID]time.Time {
	out := map[state.NodeID]time.Time{}
	for id, l := range g.track.live {
		if !l.Serving && l.State != state.Left {
			out[id] = l.Since
		}
	}
	return out
}

// tellAbsent sends a peer the nodes that are dead.
func (g *Gossip) tellAbsent(l *link) {
	var f absent
	sn := g.store.Snapshot()
	g.mu.Lock()
	for id, since := range g.absent() {
		f.Nodes = append(f.Nodes, absence{id, uint32(max(0, time.Since(since)/time.Second)), sn.Head(id)})
	}
	g.mu.Unlock()
	if len(f.Nodes) > 0 {
		l.send(&f)
	}
}

// tellStarters does the same for all peers that may have started a moment ago.
func (g *Gossip) tellStarters() {
	for _, l := range g.someLinks() {
		if time.Since(l.opened) < g.t.grace {
			g.tellAbsent(l)
		}
	}
}

// believe takes in which nodes a peer reports as dead.
func (g *Gossip) believe(f *absent) {
	now := time.Now()
	g.mu.Lock()
	cutOff := g.track.cutOff(f.Nodes)
	news := slices.DeleteFunc(f.Nodes, func(a absence) bool {
		return !a.Node.Valid() || !g.track.listens(a.Node, now) || cutOff && g.track.live[a.Node].State.Living()
	})
	g.mu.Unlock()
	for i := range news {
		if a := &news[i]; !g.store.SignedBy(&a.Head, a.Node) {
			a.Head.Mark = state.Mark{}
		}
	}
	g.mu.Lock()
	for _, a := range news {
		g.track.tell(a.Node, now.Add(-time.Duration(a.For)*time.Second), a.Head.Mark, now)
	}
	g.mu.Unlock()
	reconcile.Wake(g.wakeLive)
}

// showLife writes a record when others have given this node up: they have no connection
// to it each, and believe only what it signed since. dead is the last that they know of.
func (g *Gossip) showLife(ctx context.Context, dead state.Mark) {
	select {
	case <-ctx.Done():
		return
	case <-g.synced: // before, our own past may not be complete
	}
	_, err := g.store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		if sn.Head(g.self).Mark.Compare(dead) > 0 {
			return nil, nil
		}
		s, _ := state.Lookup[state.Synced](sn, state.ID{Class: state.Owner, Kind: state.KindSynced, Owner: g.self,
			Key: "self"})
		next := state.Synced{Back: sn.AsOf()}
		if s != nil {
			next.Through = s.Through
		}
		return []state.Op{state.Put(state.Owner, state.KindSynced, "self", next)}, nil
	})
	if err != nil && ctx.Err() == nil {
		g.log.Warn("nodes that are not connected to this one may take it for dead", "err", err)
	}
}

// recall starts with the liveness that this node saved when it last ran, so that
// dead nodes get no traffic until the first peer is connected.
func (g *Gossip) recall() {
	if len(g.cluster.Absent) == 0 {
		return
	}
	maps.Copy(g.track.told, g.cluster.Absent)
	nodes := nodesOf(g.store.Snapshot())
	live, _ := g.track.compute(time.Now(), nodes.known, nodes.left, nil)
	g.store.SetLiveness(live)
}
