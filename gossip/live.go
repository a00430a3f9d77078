package gossip

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"nodenet/gossip/internal/wire"
	"nodenet/gossip/liveness"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/state"
)

// The liveness.Monitor decides who lives. This file connects it to the links.

// methodLiving asks a peer which nodes of a list live.
const methodLiving = "gossip.living"

func (g *Gossip) newMonitor() *liveness.Monitor {
	return liveness.New(liveness.Options{
		Store: g.store, Logger: g.log, Heard: g.heardOf, Addrs: g.linkAddrs, Withdrawn: g.tellStarters,
		Timings: liveness.Timings{Probe: g.t.probe, Life: g.t.life(), Hold: g.t.hold, Keep: g.t.keep, Grace: g.t.grace,
			Ask: g.t.sync},
		Probe: g.probeKernel, Slack: g.lag.slack, Pace: g.pace,
		Ask: func(ctx context.Context, ids []state.NodeID) {
			g.wg.Go(func() { g.o.Part.Do(func() { g.askLiving(ctx, ids) }) })
		},
		NodesChanged: func(expired []state.NodeID) {
			g.mu.Lock()
			for _, id := range expired {
				if g.links[id] == nil {
					delete(g.peers, id)
				}
			}
			g.mu.Unlock()
			g.readTunnels()
			g.closeEvicted()
			reconcile.Wake(g.wakeDial)
			reconcile.Wake(g.wakeJoin)
		},
	})
}

// Unreachable reports that a node's kernel has not responded since some time: see liveness.Monitor.Unreachable.
func (g *Gossip) Unreachable(id state.NodeID, since time.Time) { g.monitor.Unreachable(id, since) }

// linkAddrs returns the address from which each connected node speaks.
func (g *Gossip) linkAddrs() map[state.NodeID]netip.Addr {
	g.mu.Lock()
	defer g.mu.Unlock()
	out := make(map[state.NodeID]netip.Addr, len(g.links))
	for id, l := range g.links {
		out[id] = g.outside(l.remote())
	}
	return out
}

// closeEvicted ends the connections to nodes that were evicted.
func (g *Gossip) closeEvicted() {
	for _, l := range g.someLinks() {
		if r := g.shutOut(l.peer); r != nil {
			l.close(&RefusedError{r.Code, r.Reason})
		}
	}
}

// tellAbsent sends a peer the nodes that are dead.
func (g *Gossip) tellAbsent(l *link) {
	if nodes := g.monitor.Absences(); len(nodes) > 0 {
		_ = l.send(&absent{Nodes: nodes}) // a hint: the peer finds out by itself, only later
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

// showLife writes a record when others have given this node up: they have no connection
// to it each, and believe only what it signed since. dead is the last that they know of.
func (g *Gossip) showLife(ctx context.Context, dead state.Mark) {
	select {
	case <-ctx.Done():
		return
	case <-g.synced: // before, our own past may not be complete
	}
	_, err := g.store.Report(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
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

// askLiving asks a random peer about the nodes in doubt.
func (g *Gossip) askLiving(ctx context.Context, ids []state.NodeID) {
	links := g.someLinks()
	if len(links) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, g.t.life()+g.lag.slack())
	defer cancel()
	req, err := wire.Enc.Marshal(ids)
	if err != nil {
		panic(err) // only for types that have no encoding
	}
	resp, err := links[0].call(ctx, methodLiving, req)
	if err == nil && resp.Error != "" {
		err = errors.New(wire.Printable(resp.Error))
	}
	var living []state.NodeID
	if err == nil {
		err = wire.Dec.Unmarshal(resp.Body, &living)
	}
	if err != nil {
		g.log.Debug("a peer does not report its live nodes", "peer", links[0].name, "err", err)
		return
	}
	g.monitor.Confirm(living)
}

// serveLiving answers methodLiving.
func (g *Gossip) serveLiving(_ context.Context, _ state.NodeID, req []byte) ([]byte, error) {
	var ids []state.NodeID
	if err := wire.Dec.Unmarshal(req, &ids); err != nil {
		return nil, errors.New("not a list of nodes")
	}
	live := g.monitor.Table()
	return wire.Enc.Marshal(slices.DeleteFunc(ids, func(id state.NodeID) bool { return !live[id].State.Living() }))
}
