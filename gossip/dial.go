package gossip

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"nodenet/internal/base/backoff"
	"nodenet/internal/state"
)

const (
	retryMin = 200 * time.Millisecond
	maxDials = 8 // at the same time
	// One rotation in so many dials a new partner. The others only close spare links.
	newPartnerEvery = 6
)

// target is an address that a peer may answer at. It is tried for ever.
type target struct {
	id       state.NodeID // of the node whose record has this address; empty: unknown
	answered state.NodeID // who really was there the last time; a replaced node keeps its address
	self     bool         // we answered ourselves there
	refused  bool         // the last dial was, for a lasting reason
	name     bool         // the address is a DNS name in a node's record
	joiner   bool         // a new node waits there for its first link, however many links this one has
	learned  time.Time    // when answered or refused was set
	dialing  bool
	next     time.Time
	wait     time.Duration
	err      string
}

// dialLoop keeps links to every node of a small cluster, to a random few of a
// large one, and never gives up on those that are lost: memberlist does.
func (g *Gossip) dialLoop(ctx context.Context) error {
	slots := make(chan struct{}, maxDials)
	rotation := g.nextRotation()
	var refreshed uint64    // revision
	var refreshAt time.Time // not before, in a large cluster
	for stale := true; ; {
		began := time.Now()
		if stale {
			refreshed = 0
		}
		if rev := g.store.Snapshot().Rev(); !g.large() || rev != refreshed && !began.Before(refreshAt) {
			if refreshed = rev; g.large() {
				refreshAt = began.Add(g.t.retry)
			}
			g.refreshTargets()
		}
		rotate := !time.Now().Before(rotation)
		if rotate {
			rotation = g.nextRotation()
		}
		addrs, settled := g.due(rotate)
		wait := min(g.t.retry, time.Until(rotation)) // new nodes and lost links do not wait for it, see wakeDial
		if !settled {
			wait = min(retryMin+g.Backoff(), wait)
		}
		for _, addr := range addrs {
			select {
			case slots <- struct{}{}:
			default:
				g.undial(addr)
				continue
			}
			g.wg.Go(func() {
				defer func() { <-slots }()
				err := errPanicked
				g.o.Part.Do(func() { _, err = g.connect(ctx, addr) })
				g.dialed(addr, err)
			})
		}
		if stale { // or an idle node would wake twice
			g.pace(ctx, began)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(wait):
			stale = !settled || len(addrs) > 0
		case <-g.wakeDial:
			stale = true
		}
	}
}

// nextRotation returns when to change partners again. The time is random, or nodes that started together would
// all do so at once (Floyd and Jacobson, "The Synchronization of Periodic Routing Messages").
func (g *Gossip) nextRotation() time.Time { return time.Now().Add(5*g.t.sync + rand.N(10*g.t.sync)) }

// refreshTargets brings in the addresses of seeds, of the last run, of node
// records and of memberlist.
func (g *Gossip) refreshTargets() {
	want, names := map[string]state.NodeID{}, map[string]bool{}
	recs, gone := g.recorded()
	left := map[string]bool{}
	for _, addr := range gone {
		left[addr.String()] = true
	}
	tunnels := g.tunnels.Load()
	g.mu.Lock()
	defer g.mu.Unlock()
	for id, addr := range recs {
		failed := true
		for _, a := range tunnels.syncAddrs(id, addr) {
			t := g.targets[a.String()]
			if failed || g.outside(a.Addr()).IsValid() {
				want[a.String()] = id
			}
			failed = failed && t != nil && (t.err != "" || t.self)
		}
		if w := tunnels.nodes[id]; w != nil {
			for _, name := range w.Names { // each dial resolves it again
				want[name], names[name] = id, true
			}
		}
	}
	add := func(addr string, id state.NodeID) {
		if _, ok := want[addr]; !ok && !left[addr] && tunnels.nodes[id] == nil {
			want[addr] = id
		}
	}
	for id, p := range g.peers {
		// The node moved while it had no link with us, and its new record came from others.
		if r := recs[id]; r.IsValid() && g.links[id] == nil && time.Since(p.heard) > 5*g.t.sync {
			p.addr, p.sync = r.Addr(), r.Port()
		}
		if p.addr.IsValid() {
			add(netip.AddrPortFrom(p.addr, p.sync).String(), id)
		}
	}
	for id, m := range g.monitor.Members() {
		if m.Up && id != g.self && m.Addr.IsValid() {
			add(netip.AddrPortFrom(m.Addr, m.SyncPort).String(), id)
		}
	}
	for _, list := range [][]string{g.o.Join, g.cluster.Seeds, g.cluster.Peers} {
		for _, s := range list {
			add(hostPort(s, DefaultSyncPort), "")
		}
	}
	delete(want, netip.AddrPortFrom(g.advertise, g.syncPort).String())
	g.known = make(map[netip.Addr]bool, len(want))
	for addr := range want {
		if ap, err := netip.ParseAddrPort(addr); err == nil {
			g.known[ap.Addr().Unmap()] = true
		}
	}
	for addr, id := range want {
		t := g.targets[addr]
		if t == nil {
			t = &target{}
			g.targets[addr] = t
		}
		if id != "" {
			t.id = id
		}
		t.name = names[addr]
	}
	for addr, t := range g.targets {
		if _, ok := want[addr]; !ok && !t.dialing {
			delete(g.targets, addr)
		}
	}
}

// large reports whether there are too many other nodes for a link to each.
func (g *Gossip) large() bool { return g.monitor.Size()-1 > maxMesh }

// due picks the addresses to dial now and marks them; settled says that there
// are links enough, or one to each target.
func (g *Gossip) due(rotate bool) (out []string, settled bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now, slack := time.Now(), g.lag.slack()
	full := g.large() && len(g.links) >= maxMesh
	settled = true
	var lost, back, spare, joiners []string
	dialing := 0
	for addr, t := range g.targets {
		if t.dialing {
			dialing++
		}
		linked := g.links[t.id] != nil || g.links[t.answered] != nil
		settled = settled && (linked || t.self)
		switch {
		case linked || t.self || t.dialing || now.Before(t.next):
		case t.joiner && t.answered == "":
			joiners = append(joiners, addr)
		case !full:
			out = append(out, addr)
		case t.id != "" && g.monitor.Table()[t.id].State == state.Dead && g.monitor.Returns(t.id):
			back = append(back, addr)
		case t.id != "" && !g.monitor.Table()[t.id].State.Living():
			lost = append(lost, addr)
		default:
			spare = append(spare, addr)
		}
	}
	if g.large() && !full {
		// As many as are missing: what is dialed beyond that is soon closed again.
		rand.Shuffle(len(out), func(i, j int) { out[i], out[j] = out[j], out[i] })
		g.preferLive(out)
		missing := maxMesh - len(g.links)
		if slack > 0 && len(g.links) > 0 {
			missing = min(1, maxMesh/2-len(g.links))
		}
		out = out[:min(len(out), max(0, missing-dialing))]
	}
	if !g.large() && !g.cluster.Synced && !g.cluster.Bootstrap && len(out) > 0 {
		// Each seed would send a new node the whole state. The next one gets its turn if the last one takes long.
		out = []string{out[rand.IntN(len(out))]}
		if dialing+len(g.links) > 0 && now.Before(g.searchAt) {
			out = nil
		} else {
			g.searchAt = now.Add(g.t.sync*time.Duration(1+9*len(g.links)) + 2*slack)
		}
	}
	if len(back) > 0 {
		lost = back // they are likely to answer
	}
	if len(lost) > 0 && !now.Before(g.searchAt) {
		g.searchAt = now.Add(slack)
		if len(back) == 0 {
			g.searchAt = g.searchAt.Add(g.t.sync)
		}
		// Lost nodes are tried in a large cluster too: this finds the other side of a
		// partition. One at a time, or a node that starts would dial them all.
		out = append(out, lost[rand.IntN(len(lost))])
	}
	if full && rotate {
		// A new partner or fewer old ones, so that no clique keeps to itself.
		if len(g.links) == maxMesh && len(spare) > 0 && slack == 0 && rand.IntN(newPartnerEvery) == 0 {
			out = append(out, spare[rand.IntN(len(spare))])
		}
		g.prune()
	}
	out = append(out, joiners...)
	for _, addr := range out {
		g.targets[addr].dialing = true
	}
	return out, full && len(back) == 0 || settled
}

// preferLive moves the addresses of live nodes to the front, and a seed while there is no link: after an outage, most
// other dials would time out. g.mu is held.
func (g *Gossip) preferLive(addrs []string) {
	front, seed, live := 0, "", g.monitor.Table()
	if seeds := slices.Concat(g.o.Join, g.cluster.Seeds); len(seeds) > 0 && len(g.links) == 0 {
		seed = hostPort(seeds[rand.IntN(len(seeds))], DefaultSyncPort)
	}
	searched := g.now().Sub(time.UnixMicro(g.started)).Abs() > g.t.sync // or all nodes would dial the seeds after a power cut
	for i, addr := range addrs {
		if live[g.targets[addr].id].State == state.Alive || searched && addr == seed {
			addrs[front], addrs[i] = addr, addrs[front]
			front++
		}
	}
}

// prune closes spare links, whose keepalives cost both sides. It closes only half, because the peers prune too.
// It takes the oldest of those that we dialed and that carry no call. g.mu is held.
func (g *Gossip) prune() {
	var ours []*link
	for _, l := range g.links {
		if l.outbound && !l.busy() {
			ours = append(ours, l)
		}
	}
	slices.SortFunc(ours, func(a, b *link) int { return a.opened.Compare(b.opened) })
	for _, l := range ours[:min(len(ours), (len(g.links)-maxMesh+1)/2)] {
		go l.close(nil)
	}
}

func (g *Gossip) undial(addr string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if t := g.targets[addr]; t != nil {
		t.dialing = false
	}
}

// dialed notes the result and sets the next try: soon at first, then up to
// the cap, with some spread so that a healed network is not stormed.
func (g *Gossip) dialed(addr string, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	t := g.targets[addr]
	if t == nil {
		return
	}
	t.dialing = false
	t.err, t.refused = "", false
	if err == nil {
		t.wait = 0
		t.next = time.Now().Add(retryMin)
		return
	}
	re, refused := errors.AsType[*RefusedError](err)
	if refused && re.Code == codeSelf && !t.name { // a resolver may wrongly give 0.0.0.0 or our own address
		t.self = true
		return
	}
	t.wait = backoff.Policy{First: retryMin, Most: g.t.retry}.Next(t.wait)
	t.next = time.Now().Add(t.wait/2 + rand.N(t.wait/2+1))
	if refused && quiet(re.Code) {
		return
	}
	t.err = err.Error()
	if refused && re.Code != codeBusy && re.Code != codeNone {
		t.refused, t.learned = true, time.Now()
	}
	if t.id != "" && g.links[t.id] == nil {
		g.info(t.id).lastError = t.err
	}
	g.met.dialErrors.Inc()
}
