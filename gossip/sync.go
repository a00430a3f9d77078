package gossip

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"time"

	"nodenet/internal/base/reconcile"
	"nodenet/internal/state"
)

const (
	// While the tables stand still, only every restEvery-th interval has a
	// comparison, from restAfter intervals after the last change on.
	restAfter = 10
	restEvery = 5
	// restPings is how many times less often a large cluster pings a peer that the membership watches anyway.
	restPings = 20
)

// syncLoop compares digests with a random peer. A change that a push did not
// bring is found by this node or, at once, by one that has it.
func (g *Gossip) syncLoop(ctx context.Context) error {
	rev, still := uint64(0), 0
	var last time.Time
	return every(ctx, g.t.sync, func() {
		if g.forgotAll() {
			g.markCurrent()
		}
		still++
		if now := g.store.Snapshot().Rev(); now != rev {
			rev, still = now, 0
		}
		if time.Since(last) < min(g.Backoff(), g.t.retry) {
			return
		}
		last = time.Now()
		skip := func(l *link) bool { return l.syncRests(rev) }
		if ls := slices.DeleteFunc(g.someLinks(), skip); len(ls) > 0 && (still <= restAfter || still%restEvery == 0) {
			// A peer that has yet to finish an exchange would send the same records twice.
			if i := slices.IndexFunc(ls, func(l *link) bool { return !l.given.open() }); i >= 0 || !g.large() && !g.fresh() {
				ls[max(0, i)].compared = rev
				ls[max(0, i)].startSync()
			}
		}
	})
}

// forgotAll reports whether this node waits for its first sync although its last peer is forgotten. A node that never
// held the tables, or has restored ones, cannot know that.
func (g *Gossip) forgotAll() bool {
	select {
	case <-g.current:
		return false
	default:
	}
	sn := g.store.Snapshot()
	gone := sn.Gone()
	for r, n := range state.Claims[state.Node](sn) {
		if id := r.ID.Owner; id != g.self && !n.Left && !gone.Node(id) {
			return false
		}
	}
	for r := range state.All[state.Forgotten](sn) {
		if id := state.NodeID(r.ID.Key); id != g.self && gone.Node(id) {
			return !g.fresh()
		}
	}
	return false
}

// every calls fn after each interval until ctx ends.
func every(ctx context.Context, interval time.Duration, fn func()) error {
	for reconcile.Sleep(ctx, interval) {
		fn()
	}
	return nil
}

// pace waits after a pass over all nodes that began at some time. Events that come meanwhile share the next pass, so
// that N nodes that start do not cost N passes. A small cluster's passes are too short to matter.
func (g *Gossip) pace(ctx context.Context, began time.Time) {
	if !g.large() {
		return
	}
	rest := 4*time.Since(began) + time.Duration(g.monitor.Size())*time.Millisecond/2 + g.lag.slack()/4
	select {
	case <-ctx.Done():
	case <-time.After(min(rest, g.t.sync)):
	}
}

// pingLoop keeps the links alive. One timer for all of them wakes an idle node
// less often than one for each.
func (g *Gossip) pingLoop(ctx context.Context) error {
	return every(ctx, g.t.ping, func() {
		runtime.Gosched() // a timer's goroutine runs ahead of those that wait
		g.lag.tick(reconcile.Until(g.t.ping))
		if g.lag.starved() && g.logRate.allow("starved", g.now()) {
			g.log.Warn("this daemon is short of CPU or was frozen: its timeouts are longer until it recovers")
		}
		slack, large := g.lag.slack(), g.large() || g.fresh() // a new node does not know the size yet
		if g.o.Starved != nil {
			g.o.Starved(g.lag.behind())
		}
		g.store.Coalesce(min(g.Backoff(), g.t.retry))
		for _, l := range g.someLinks() {
			if g.quiet(l.peer) && l.rest() {
				continue
			}
			interval := g.t.ping
			if m, known := g.monitor.Member(l.peer); large && (m.Up || !known) {
				interval *= restPings
			}
			l.keepAlive(interval, slack)
		}
	})
}

// maySync reports whether an exchange may begin outside the regular ones. Its digests grow with the cluster, and
// exchanges that run side by side fetch the same records.
func (g *Gossip) maySync() bool {
	if !g.large() {
		return true
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	if now.Before(g.syncAt) {
		return false
	}
	g.syncAt = now.Add(g.t.sync/2 + 2*g.lag.slack())
	return true
}

// syncAll compares digests with every peer.
func (g *Gossip) syncAll() {
	for _, l := range g.someLinks() {
		l.startSync()
	}
}

// Leave makes sure that at least one peer holds everything that we hold, tells
// the peers, and leaves the membership. The node's record says Left by then:
// writing it is the caller's task, as is ending Run afterwards. With nobody
// connected there is nothing to do; an error means that nobody confirmed.
func (g *Gossip) Leave(ctx context.Context) error {
	if len(g.someLinks()) == 0 {
		g.savePeers() // without those that left
		if known := max(len(g.peerAddrs()), len(g.Cluster().Peers)); known > 0 {
			return fmt.Errorf("leave cluster: no peer is connected (%d known): they will see this node as dead; "+
				"run `nodectl node forget` there", known)
		}
		return nil
	}
	err := g.handOver(ctx)
	for _, l := range g.someLinks() {
		l.send(&bye{})
	}
	g.mu.Lock()
	ml := g.members
	g.mu.Unlock()
	if ml != nil {
		if e := ml.Leave(4 * g.t.probe); e != nil && err == nil {
			g.log.Debug("membership leave", "err", e)
		}
	}
	return err
}

// reconnectSyncs is for how many sync intervals handOver waits for a new link after it has lost all. The record that
// says Left removes the node's tunnels, and with them the links inside.
const reconnectSyncs = 20

// handOver waits until every connected peer holds what we hold now, or one at least when the time is up.
func (g *Gossip) handOver(ctx context.Context) error {
	mark := g.store.Snapshot().Head(g.self).Mark
	target, alone := map[*link]uint64{}, 0
	tick := time.NewTicker(max(g.t.sync/10, 5*time.Millisecond))
	defer tick.Stop()
	again := time.NewTicker(g.t.sync)
	defer again.Stop()
	for {
		links := g.someLinks()
		for _, l := range links {
			if _, known := target[l]; !known {
				l.startSync()
				target[l] = l.given.last()
			}
		}
		holds, open := 0, 0
		for l := range target {
			has := l.given.has(target[l], mark)
			select {
			case <-l.closed:
				if has {
					holds, open = holds+1, open+1
				}
				continue
			default:
			}
			open++
			if has {
				holds++
			}
		}
		switch {
		case open == 0 && alone >= reconnectSyncs:
			return errors.New("leave cluster: all peers disconnected before they had everything")
		case open > 0 && holds == open:
			return nil
		}
		select {
		case <-ctx.Done():
			if holds > 0 {
				return nil
			}
			return fmt.Errorf("leave cluster: no peer confirmed that it has everything: %w", ctx.Err())
		case <-again.C:
			if open == 0 {
				alone++
			}
			for _, l := range links {
				l.startSync()
			}
		case <-tick.C:
		}
	}
}
