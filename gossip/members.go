package gossip

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"log"
	"log/slog"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"

	"nodenet/gossip/internal/wire"
	"nodenet/internal/base/backoff"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/state"
)

// metaOf is what a node says in memberlist's metadata, at most 512 bytes.
type metaOf struct {
	SyncPort uint16 `cbor:"1,keyasint"`
	Name     string `cbor:"2,keyasint,omitempty"`
}

// memberName is the memberlist name of one life of a node. With the epoch in
// it, a fast restart is a join and never clashes with memberlist's own
// incarnation numbers, which start at zero again.
func memberName(id state.NodeID, epoch uint64) string {
	return string(id) + "." + strconv.FormatUint(epoch, 10)
}

func parseMember(name string) (state.NodeID, uint64, bool) {
	id, e, ok := strings.Cut(name, ".")
	epoch, err := strconv.ParseUint(e, 10, 64)
	return state.NodeID(id), epoch, ok && err == nil && state.NodeID(id).Valid()
}

// events is memberlist's view of us: it must not block.
type events struct {
	g    *Gossip
	meta []byte
}

func (e *events) NodeMeta(limit int) []byte {
	if len(e.meta) > limit {
		return nil
	}
	return e.meta
}
func (e *events) NotifyMsg([]byte)                {}
func (e *events) GetBroadcasts(int, int) [][]byte { return nil }
func (e *events) LocalState(bool) []byte          { return nil }
func (e *events) MergeRemoteState([]byte, bool)   {}
func (e *events) NotifyUpdate(n *memberlist.Node) { e.NotifyJoin(n) }
func (e *events) AckPayload() []byte              { return nil }
func (e *events) NotifyJoin(n *memberlist.Node)   { e.g.o.Part.Do(func() { e.g.memberUp(n) }) }
func (e *events) NotifyLeave(n *memberlist.Node)  { e.g.o.Part.Do(func() { e.g.memberDown(n) }) }
func (e *events) NotifyPingComplete(n *memberlist.Node, _ time.Duration, _ []byte) {
	if id, epoch, ok := parseMember(n.Name); ok {
		e.g.mu.Lock()
		e.g.track.ack(id, epoch, time.Now())
		e.g.mu.Unlock()
	}
}

func (g *Gossip) memberUp(n *memberlist.Node) {
	id, epoch, ok := parseMember(n.Name)
	if !ok {
		return
	}
	addr, _ := netip.AddrFromSlice(n.Addr)
	m := member{epoch: epoch, addr: addr.Unmap(), gossipPort: n.Port, syncPort: DefaultSyncPort, acked: time.Now()}
	var meta metaOf
	if len(n.Meta) > 0 && wire.Dec.Unmarshal(n.Meta, &meta) == nil {
		m.syncPort, m.name = cmp.Or(meta.SyncPort, DefaultSyncPort), wire.Printable(meta.Name)
	}
	g.mu.Lock()
	g.noteConflict(id, m)
	counts := g.track.join(id, m)
	if counts && m.name != "" && id != g.self {
		g.info(id).name = m.name
	}
	g.mu.Unlock()
	if counts {
		g.log.Debug("member up", "node", id, "epoch", epoch, "addr", m.addr)
		reconcile.Wake(g.wakeLive)
		reconcile.Wake(g.wakeDial)
	}
}

func (g *Gossip) memberDown(n *memberlist.Node) {
	id, epoch, ok := parseMember(n.Name)
	if !ok {
		return
	}
	recorded := g.store.Snapshot().Has(state.SelfID(id))
	g.mu.Lock()
	counts := g.track.leave(id, epoch)
	if p := g.peers[id]; counts && !recorded && g.links[id] == nil && (p == nil || p.heard.IsZero()) {
		// Members can make up others without end.
		delete(g.track.members, id)
		delete(g.peers, id)
	}
	g.mu.Unlock()
	if counts {
		g.log.Debug("member down", "node", id, "epoch", epoch)
		reconcile.Wake(g.wakeLive)
		reconcile.Wake(g.wakeJoin)
	}
}

// startMembers opens memberlist. The cluster ID is known by now.
func (g *Gossip) startMembers(epoch uint64) (*memberlist.Memberlist, error) {
	meta, err := wire.Enc.Marshal(&metaOf{SyncPort: g.o.SyncPort,
		Name: strings.ToValidUTF8(g.o.Name[:min(len(g.o.Name), 255)], "")})
	if err != nil {
		return nil, err
	}
	g.mu.Lock()
	at := g.advertise
	g.mu.Unlock()
	ev := &events{g: g, meta: meta}
	logger := log.New(&lineLog{g.log}, "", 0)
	bind := g.o.Bind
	if !bind.IsValid() {
		// memberlist wants an address; IPv6 may be switched off on the host.
		bind = netip.IPv4Unspecified()
		if at.Is6() {
			bind = netip.IPv6Unspecified()
		}
	}
	nt, err := g.o.net.members(netip.AddrPortFrom(bind, g.o.GossipPort), newGate(memberConns, g.isKnown))
	if err != nil {
		return nil, fmt.Errorf("open the port of membership, which `gossip_port` in the cluster block of the Nodefile "+
			"moves: %w", err)
	}
	c := memberlist.DefaultLANConfig()
	c.Name = memberName(g.self, epoch)
	c.Transport = nt
	c.BindPort = int(g.o.GossipPort)
	c.AdvertiseAddr, c.AdvertisePort = at.String(), int(g.o.GossipPort)
	c.Label = g.Cluster().ID
	c.Keyring = g.keeper.MemberKeys()
	c.ProbeInterval, c.ProbeTimeout = g.t.probe, g.t.probe/2
	c.SuspicionMult = 4
	c.SuspicionMaxTimeoutMult = 3
	c.AwarenessMaxMultiplier = 4
	c.GossipInterval = g.t.probe
	c.TCPTimeout = 4 * g.t.probe
	c.GossipToTheDeadTime = g.t.forget
	c.Delegate, c.Events, c.Ping = ev, ev, ev
	c.UDPBufferSize = maxSegment
	c.EnableCompression = false // most messages are small, and each would cost a table of 80 kB
	c.Logger = logger
	ml, err := memberlist.Create(c)
	if err != nil {
		nt.Shutdown()
		return nil, fmt.Errorf("start membership: %w", err)
	}
	return ml, nil
}

// memberLoop starts memberlist when there is a cluster, and brings back
// whoever it has forgotten, for ever.
func (g *Gossip) memberLoop(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-g.named:
	}
	if g.o.net.scripted != nil {
		return g.o.net.scripted(ctx, g)
	}
	if !g.alone() {
		// The first hello may raise the epoch, which goes into the name.
		select {
		case <-ctx.Done():
			return nil
		case <-g.greeted:
		case <-time.After(g.t.sync):
		}
	}
	for ctx.Err() == nil {
		if err := g.takePart(ctx); err != nil {
			return err
		}
	}
	return nil
}

// takePart runs memberlist until ctx ends or this node needs another name or address there,
// which memberlist cannot change.
func (g *Gossip) takePart(ctx context.Context) error {
	began := time.Now()
	epoch := g.store.Epoch() + g.lives // a newer one than at the last address
	g.lives++
	ml, err := g.startMembers(epoch)
	if err != nil {
		return err
	}
	g.mu.Lock()
	g.members = ml
	g.mu.Unlock()
	defer func() {
		g.mu.Lock()
		g.members = nil
		g.mu.Unlock()
		ml.Shutdown() // no Leave: a restart is no leave
	}()
	for {
		// A peer has shown a newer epoch of this node than the one in its name, which others
		// therefore ignore. One more than that comes from the name itself, see adoptCluster.
		if g.store.Epoch() > epoch+1 {
			g.log.Info("membership begins again: others know a newer epoch of this node", "was", epoch, "is", g.store.Epoch())
			return nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-g.moved:
			return nil
		case <-time.After(g.rejoin(ctx, ml, began)):
		case <-g.wakeJoin:
		}
	}
}

// rejoin introduces us to nodes that memberlist does not list, and returns when
// to try again. Those with a link come first: they are there for certain. began is when
// memberlist was started: of nodes seen before, it knows nothing.
func (g *Gossip) rejoin(ctx context.Context, ml *memberlist.Memberlist, began time.Time) (wait time.Duration) {
	recs := map[state.NodeID]*state.Node{}
	for r, n := range state.All[state.Node](g.store.Snapshot()) {
		recs[r.ID.Owner] = n
	}
	now, wait := time.Now(), g.t.retry
	var linked, others []string
	g.mu.Lock()
	for id := range recs {
		g.info(id)
	}
	for id, p := range g.peers {
		n, m := recs[id], g.track.members[id]
		listed := m != nil && m.up && !m.acked.Before(began)
		if m != nil && !listed && now.Sub(began) > 2*g.t.retry && g.track.leave(id, m.epoch) {
			reconcile.Wake(g.wakeLive)
		}
		var addr netip.AddrPort
		switch {
		case id == g.self || n != nil && n.Left || listed || g.track.live[id].State == state.Left:
		case p.addr.IsValid():
			addr = netip.AddrPortFrom(p.addr, cmp.Or(p.gossip, DefaultGossipPort))
		case n != nil:
			addr = netip.AddrPortFrom(n.Advertise, cmp.Or(n.GossipPort, DefaultGossipPort))
		case m != nil:
			addr = netip.AddrPortFrom(m.addr, m.gossipPort)
		}
		if !addr.IsValid() {
			continue
		}
		if !now.Before(p.joinAt) {
			p.joinWait = backoff.Policy{First: g.t.probe, Most: g.t.retry}.Next(p.joinWait)
			p.joinAt = now.Add(p.joinWait)
			if g.links[id] != nil {
				linked = append(linked, addr.String())
			} else {
				others = append(others, addr.String())
			}
		}
		wait = min(wait, p.joinAt.Sub(now))
	}
	g.mu.Unlock()
	list := append(linked, others...)
	for _, addr := range list[:min(len(list), 4)] {
		if ctx.Err() != nil {
			break
		}
		if _, err := ml.Join([]string{addr}); err != nil {
			g.log.Debug("membership not joined", "addr", addr, "err", err)
		}
	}
	return wait
}

// liveLoop keeps the store's liveness table true.
func (g *Gossip) liveLoop(ctx context.Context) error {
	feed := g.store.Subscribe()
	defer feed.Close()
	timer := time.NewTimer(0)
	defer timer.Stop()
	var last map[state.NodeID]state.Live
	var questions pace
	nodes := nodesOf(g.store.Snapshot())
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		case <-g.wakeLive:
		case <-feed.C():
			changed, all, sn := feed.Take()
			returns := false
			for i := 0; !all && i < len(changed); i++ {
				all = changed[i].ID.Kind == state.KindNode || changed[i].ID.Kind == state.KindEvicted
				returns = returns || changed[i].ID.Class == state.Owner && g.returns(changed[i].ID.Owner)
			}
			switch {
			case all:
				nodes = nodesOf(sn)
				g.closeEvicted()
				reconcile.Wake(g.wakeDial)
				reconcile.Wake(g.wakeJoin)
			case !returns:
				continue
			}
		}
		timer.Reset(min(g.updateLive(nodes, &last), g.settleDoubts(ctx, &questions)))
	}
}

// closeEvicted ends the connections to nodes that were evicted.
func (g *Gossip) closeEvicted() {
	for _, l := range g.someLinks() {
		if r := g.shutOut(l.peer); r != nil {
			l.close(&RefusedError{r.Code, r.Reason})
		}
	}
}

// returns reports whether the membership shows a node that is in doubt for this one.
func (g *Gossip) returns(id state.NodeID) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.track.returns(id)
}

// nodeList is what liveLoop wants of the node records.
type nodeList struct {
	known []state.NodeID
	left  map[state.NodeID]bool
	names map[state.NodeID]string
}

func nodesOf(sn *state.Snapshot) *nodeList {
	l := &nodeList{left: map[state.NodeID]bool{}, names: map[state.NodeID]string{}}
	for r, n := range state.All[state.Node](sn) {
		l.known = append(l.known, r.ID.Owner)
		if n.Left {
			l.left[r.ID.Owner] = true
		}
		l.names[r.ID.Owner] = n.Name
	}
	for r := range state.Claims[state.Evicted](sn) {
		if id := state.NodeID(r.ID.Key); id != sn.Self() {
			l.left[id] = true
		}
	}
	return l
}

func (g *Gossip) updateLive(nodes *nodeList, last *map[state.NodeID]state.Live) time.Duration {
	heard := g.heardOf()
	g.mu.Lock()
	wasFrozen := g.track.freeze != nil
	live, next := g.track.compute(time.Now(), nodes.known, nodes.left, heard)
	frozen := g.track.freeze != nil
	for id, l := range g.links {
		if x, ok := live[id]; ok {
			x.Addr = l.remote()
			live[id] = x
		}
	}
	g.mu.Unlock()
	changed, withdrawn := len(live) != len(*last), false
	for id, l := range live {
		old, ok := (*last)[id]
		if ok && old == l {
			continue
		}
		changed, withdrawn = true, withdrawn || old.Serving && !l.Serving
		if id != g.self && old.State != l.State {
			g.log.Info("node "+l.State.String(), "peer", cmp.Or(nodes.names[id], id.Short()), "node", id)
		} else if ok && old.Serving && !l.Serving {
			g.log.Warn("node withdrawn from answers and backends", "peer", cmp.Or(nodes.names[id], id.Short()), "node", id,
				"state", l.State.String())
		}
	}
	if frozen != wasFrozen {
		if frozen {
			g.log.Warn("over half of the nodes were lost at once: assuming that this node is cut off, withdrawals " +
				"are frozen")
		} else {
			g.log.Info("withdrawals are no longer frozen")
		}
	}
	if changed {
		g.store.SetLiveness(live)
		*last = live
	}
	if withdrawn {
		g.tellStarters()
	}
	return next
}

// lineLog turns memberlist's log lines into debug records.
type lineLog struct{ log *slog.Logger }

func (l *lineLog) Write(b []byte) (int, error) {
	l.log.Debug(string(bytes.TrimSpace(b)), "from", "memberlist")
	return len(b), nil
}
