package gossip

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"nodenet/internal/state"
)

const (
	// While the tables stand still, only every restEvery-th interval has a
	// comparison, from restAfter intervals after the last change on.
	restAfter = 10
	restEvery = 5
)

// syncLoop compares digests with a random peer. A change that a push did not
// bring is found by this node or, at once, by one that has it.
func (g *Gossip) syncLoop(ctx context.Context) error {
	rev, still := uint64(0), 0
	return every(ctx, g.t.sync, func() {
		if g.forgotAll() {
			g.markCurrent()
		}
		still++
		if now := g.store.Snapshot().Rev(); now != rev {
			rev, still = now, 0
		}
		if ls := slices.DeleteFunc(g.someLinks(), (*link).isFormat1); len(ls) > 0 && (still <= restAfter || still%restEvery == 0) {
			ls[0].startSync()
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
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
			fn()
		}
	}
}

// pingLoop keeps the links alive. One timer for all of them wakes an idle node
// less often than one for each.
func (g *Gossip) pingLoop(ctx context.Context) error {
	return every(ctx, g.t.ping, func() {
		for _, l := range g.someLinks() {
			l.keepAlive()
		}
	})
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
	links := g.someLinks()
	if len(links) == 0 {
		g.savePeers() // without those that left
		if known := max(len(g.peerAddrs()), len(g.Cluster().Peers)); known > 0 {
			return fmt.Errorf("leave cluster: no peer is connected (%d known): they will see this node as dead; "+
				"run `nodectl node forget` there", known)
		}
		return nil
	}
	err := g.handOver(ctx, links)
	for _, l := range links {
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

// handOver waits until every peer of the list that is still there holds what
// we hold now, or one at least when the time is up.
func (g *Gossip) handOver(ctx context.Context, links []*link) error {
	mark := g.store.Snapshot().Head(g.self).Mark
	target := make(map[*link]uint64, len(links))
	for _, l := range links {
		l.startSync()
		target[l] = l.given.last()
	}
	tick := time.NewTicker(max(g.t.sync/10, 5*time.Millisecond))
	defer tick.Stop()
	again := time.NewTicker(g.t.sync)
	defer again.Stop()
	for {
		holds, open := 0, 0
		for _, l := range links {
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
		case open == 0:
			return errors.New("leave cluster: all peers disconnected before they had everything")
		case holds == open:
			return nil
		}
		select {
		case <-ctx.Done():
			if holds > 0 {
				return nil
			}
			return fmt.Errorf("leave cluster: no peer confirmed that it has everything: %w", ctx.Err())
		case <-again.C:
			for _, l := range links {
				l.startSync()
			}
		case <-tick.C:
		}
	}
}
