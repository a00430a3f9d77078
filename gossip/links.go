package gossip

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"nodenet/internal/base/reconcile"
	"nodenet/internal/state"
)

// runCtx is the context of Run: a link outlives the call that asked for it.
func (g *Gossip) runCtx(def context.Context) context.Context {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ctx != nil {
		return g.ctx
	}
	return def
}

// info returns what is remembered of a node; g.mu is held.
func (g *Gossip) info(id state.NodeID) *peerInfo {
	p := g.peers[id]
	if p == nil {
		p = &peerInfo{}
		g.peers[id] = p
	}
	return p
}

// addLink makes l the connection to its peer, or reports that it is not
// needed. Both ends decide alike: of two connections made at the same moment
// the one dialed by the lower ID stays; later than that, a second connection
// means that the caller has lost the first.
func (g *Gossip) addLink(l *link) bool {
	g.mu.Lock()
	if g.ctx == nil || g.ctx.Err() != nil {
		g.mu.Unlock()
		return false
	}
	old := g.links[l.peer]
	if old != nil {
		lower := l.outbound == (g.self < l.peer) // l was dialed by the lower ID
		if old.outbound != l.outbound && !lower && time.Since(old.opened) < g.t.life() {
			g.mu.Unlock()
			return false
		}
	}
	g.links[l.peer] = l
	p := g.info(l.peer)
	p.name, p.gossip, p.sync = l.name, cmp.Or(l.hello.GossipPort, DefaultGossipPort), cmp.Or(l.hello.SyncPort,
		DefaultSyncPort)
	if a, err := netip.ParseAddr(l.hello.Addr); err == nil && !a.IsUnspecified() {
		p.addr = a.Unmap()
	}
	p.heard = l.opened
	p.lastError = ""
	elsewhere := g.prove(own(l.conn))
	p.joinAt, p.joinWait = time.Time{}, 0
	if g.tunnels.Load().nodes[l.peer] != nil { // it may have been refused at a router's address
		maps.DeleteFunc(g.refusals, func(_ string, r Refusal) bool { return r.Node == l.peer })
	}
	delete(g.refusals, l.addr)
	delete(g.refusals, p.addr.String())
	delete(g.refusals, netip.AddrPortFrom(p.addr, p.sync).String())
	for _, addr := range []string{l.addr, netip.AddrPortFrom(p.addr, p.sync).String()} {
		if t := g.targets[addr]; t != nil {
			t.answered, t.learned, t.err, t.refused = l.peer, time.Now(), "", false
		}
	}
	g.mu.Unlock()
	reconcile.Wake(g.wakeJoin)
	if old != nil {
		old.close(errReplaced)
	}
	if elsewhere && g.o.Elsewhere != nil {
		g.o.Elsewhere()
	}
	return true
}

// serveLink runs a link to its end.
func (g *Gossip) serveLink(ctx context.Context, l *link) {
	l.conn.SetDeadline(time.Time{})
	if g.o.Connect != nil {
		disconnect := g.o.Connect()
		defer disconnect()
	}
	g.log.Log(ctx, g.linkLevel(nil), "peer connected", "peer", l.name, "node", l.peer, "addr", l.addr)
	g.monitor.Wake()
	g.tellAbsent(l)
	if !g.large() || l.outbound && g.maySync() {
		l.startSync()
	}
	if l.hello.Dead != (state.Mark{}) {
		g.wg.Go(func() { g.o.Part.Do(func() { g.showLife(ctx, l.hello.Dead) }) })
	}
	g.dropLink(l, l.run(ctx))
}

// dropLink forgets a link that ended.
func (g *Gossip) dropLink(l *link, err error) {
	if l.close(err); errors.Is(err, io.EOF) || g.large() && (errors.Is(err, syscall.EPIPE) ||
		errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET)) {
		err = nil // the peer closed, as prune does all the time; frames that were under way then cause a reset
	}
	g.mu.Lock()
	current := g.links[l.peer] == l
	p := g.info(l.peer)
	p.in, p.out = p.in+l.in.Load(), p.out+l.sent.Load()
	if h := l.aliveAt(); h.After(p.heard) {
		p.heard = h
	}
	if current {
		delete(g.links, l.peer)
		if err != nil {
			p.lastError = err.Error()
		}
	}
	stopping := g.ctx == nil || g.ctx.Err() != nil
	g.mu.Unlock()
	if re, ok := errors.AsType[*RefusedError](err); ok {
		g.noteRefusal(l.addr, l.peer, re)
	}
	if current && !stopping {
		g.log.Log(context.Background(), g.linkLevel(err), "peer disconnected", "peer", l.name, "node", l.peer, "err", err)
		reconcile.Wake(g.wakeDial)
		g.Recheck()
	}
	g.monitor.Wake()
}

// linkLevel is how important it is that a link began or ended. A large cluster changes its links all the time.
func (g *Gossip) linkLevel(err error) slog.Level {
	if err == nil && g.large() {
		return slog.LevelDebug
	}
	return slog.LevelInfo
}

// link returns the connection to a node, or nil.
func (g *Gossip) link(id state.NodeID) *link {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.links[id]
}

// linked reports whether there is a link to the node that answered at addr,
// and remembers that it did.
func (g *Gossip) linked(id state.NodeID, addr string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if t := g.targets[addr]; t != nil {
		t.answered, t.learned = id, time.Now()
	}
	return g.links[id] != nil
}

// someLinks returns the links in random order.
func (g *Gossip) someLinks() []*link {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Collect(maps.Values(g.links)) // map order is random enough to spread load
}

// remote is the address that the peer speaks from; invalid: not an IP address.
func (l *link) remote() netip.Addr {
	a, err := netip.ParseAddrPort(l.conn.RemoteAddr().String())
	if err != nil {
		return netip.Addr{}
	}
	return a.Addr().Unmap().WithZone("")
}

// noteSync records that we hold all that a peer had; proven says that the
// peer once held all that there was.
func (g *Gossip) noteSync(l *link, proven bool) {
	g.mu.Lock()
	g.info(l.peer).lastSync = g.now()
	g.mu.Unlock()
	if proven {
		g.monitor.CaughtUp()
		g.markCurrent()
	}
}

// heardOf returns the last sign of life of each node on a stream.
func (g *Gossip) heardOf() map[state.NodeID]time.Time {
	g.mu.Lock()
	defer g.mu.Unlock()
	out := make(map[state.NodeID]time.Time, len(g.peers))
	for id, p := range g.peers {
		h := p.heard
		if l := g.links[id]; l != nil {
			if t := l.aliveAt(); t.After(h) {
				h = t
			}
		}
		if !h.IsZero() {
			out[id] = h
		}
	}
	return out
}

// recorded returns the sync addresses that the other nodes have in their
// records, apart those of nodes that left or were evicted. An address may be invalid.
func (g *Gossip) recorded() (members, left map[state.NodeID]netip.AddrPort) {
	members, left = map[state.NodeID]netip.AddrPort{}, map[state.NodeID]netip.AddrPort{}
	sn := g.store.Snapshot()
	for r, n := range state.All[state.Node](sn) {
		switch addr := netip.AddrPortFrom(n.Advertise, cmp.Or(n.SyncPort, DefaultSyncPort)); {
		case n.Left || sn.Has(state.EvictedID(r.ID.Owner)):
			left[r.ID.Owner] = addr
		case r.ID.Owner != g.self:
			members[r.ID.Owner] = addr
		}
	}
	return members, left
}

// peerAddrs returns the sync addresses of all nodes that have not left,
// sorted: what to try after a restart.
func (g *Gossip) peerAddrs() []string {
	members, left := g.recorded()
	tunnels := g.tunnels.Load()
	var addrs []netip.AddrPort
	for id, addr := range members {
		all := tunnels.syncAddrs(id, addr)
		addrs = append(addrs, all[:min(1, len(all))]...)
	}
	g.mu.Lock()
	for id, p := range g.peers {
		if _, gone := left[id]; !gone && tunnels.nodes[id] == nil {
			addrs = append(addrs, netip.AddrPortFrom(p.addr, p.sync))
		}
	}
	g.mu.Unlock()
	var out []string
	for _, a := range addrs {
		if a.IsValid() {
			out = append(out, a.String())
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}
