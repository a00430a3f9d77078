package gossip

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"nodenet/internal/base/release"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

// showRefusal is how long a refusal that does not repeat is shown.
const showRefusal = 5 * time.Minute

// Peer is another node as this one sees it.
type Peer struct {
	ID        state.NodeID
	Name      string
	State     state.Liveness
	Since     time.Time  // of State; zero: unknown
	Addr      netip.Addr // advertised; invalid: unknown
	Connected bool
	RTT       time.Duration // smoothed; 0: not measured
	LastSync  time.Time     // when we last held all that it had; zero: never
	Version   string
	BytesIn   uint64
	BytesOut  uint64
	LastError string // why there is no connection; empty while there is one

	// Hold is how much longer services prefer other nodes, because this one
	// died and came back again and again; 0: it is not flapping.
	Hold time.Duration
	// Skew is how far its clock is ahead of ours, behind if negative; its
	// error is at most half a round trip. 0 without SkewKnown.
	Skew      time.Duration
	SkewKnown bool
}

// Peers returns the other nodes that are known of, also those that left,
// sorted by name.
func (g *Gossip) Peers() []Peer {
	by := map[state.NodeID]*Peer{}
	at := func(id state.NodeID) *Peer {
		if by[id] == nil {
			by[id] = &Peer{ID: id, Name: id.Short()}
		}
		return by[id]
	}
	for id, l := range g.monitor.Table() {
		p := at(id)
		p.State, p.Since = l.State, l.Since
		if l.Flapping {
			p.Hold = g.monitor.Hold(id)
		}
	}
	g.mu.Lock()
	for id, i := range g.peers {
		p := at(id)
		p.Name, p.Addr = cmp.Or(i.name, p.Name), i.addr
		p.BytesIn, p.BytesOut, p.LastSync, p.LastError = i.in, i.out, i.lastSync, i.lastError
		if l := g.links[id]; l != nil {
			p.Connected, p.RTT, p.LastError = true, time.Duration(l.rtt.Load()), ""
			p.BytesIn, p.BytesOut = p.BytesIn+l.in.Load(), p.BytesOut+l.sent.Load()
			p.Skew, p.SkewKnown = l.clock.ahead()
		}
	}
	g.mu.Unlock()
	for id, l := range g.monitor.Table() {
		if p := at(id); l.Stalled && l.LastResort {
			p.LastError = "its host does not respond on the LAN; its workloads stay in use where a service has no others"
		} else if l.Stalled && l.Serving {
			p.LastError = "its daemon does not respond; its workloads stay in use while packets reach them"
		} else if l.LastResort {
			p.LastError = "its daemon is down; its workloads stay in use where a service has no others"
		}
	}
	for r, n := range state.All[state.Node](g.store.Snapshot()) {
		p := at(r.ID.Owner)
		p.Name, p.Version = cmp.Or(n.Name, p.Name), n.Version
		if n.Advertise.IsValid() {
			p.Addr = n.Advertise
		}
		if n.Left {
			p.State = state.Left
		}
	}
	delete(by, g.self)
	out := make([]Peer, 0, len(by))
	for _, p := range by {
		out = append(out, *p)
	}
	slices.SortFunc(out, func(a, b Peer) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(string(a.ID), string(b.ID)))
	})
	return out
}

// Status is the state of the subsystem.
type Status struct {
	health.Report

	ClusterID, Cluster string
	Synced             bool
	Heard              bool // some peer was heard since start; false: answers come from saved state
	Frozen             bool // withdrawals are held back after a mass loss
	Connected, Known   int  // other nodes that have not left
	Refused            []Refusal
	// Skew is how far most peers' clocks are ahead of ours (the median), behind
	// if negative: beyond a minute, OK is false. SkewOf is how many peers'
	// clocks are known.
	Skew   time.Duration
	SkewOf int
}

// Skew returns Skew and SkewOf of the Status, without a pass over all nodes.
func (g *Gossip) Skew() (time.Duration, int) {
	var skews []time.Duration
	gone, live := g.store.Snapshot().Gone(), g.monitor.Table()
	for _, l := range g.someLinks() {
		if d, known := l.clock.ahead(); known && live[l.peer].State != state.Left && !gone.Node(l.peer) {
			skews = append(skews, d)
		}
	}
	return skewOf(skews), len(skews)
}

// Frozen reports whether withdrawals are held back.
func (g *Gossip) Frozen() bool { return g.monitor.Frozen() }

var (
	notJoined     = health.Failure("not-joined")
	peerOutdated  = health.Failure("peer-outdated")
	outputBlocked = health.Failure("firewall-output")
	notSynced     = health.Failure("not-synced", "address-missing", "peer-outdated")
	noPeers       = health.Failure("no-peers", "address-missing", "peer-outdated")
	majorityLost  = health.Failure("majority-lost", "address-missing")
	daemonStarved = health.Failure("daemon-starved")
	clockWrong    = health.Failure("clock-wrong")
	peerStalled   = health.Warning("peer-stalled")
	peerRefused   = health.Warning("peer-refused")
	secretFile    = health.Warning("secret-file")
)

// Status returns the state of the subsystem.
func (g *Gossip) Status() Status {
	gone := g.store.Snapshot().Gone()
	var s Status
	alive, live := 0, g.monitor.Table()
	var other netip.Addr // of a peer
	var outdated, stalled []string
	refused := g.refusedAsOutdated()
	for _, p := range g.Peers() {
		if p.State == state.Left || gone.Node(p.ID) {
			continue
		}
		s.Known++
		other = cmp.Or(other, p.Addr)
		if refused[p.ID] && !p.State.Living() {
			outdated = append(outdated, p.Name)
		}
		if l := live[p.ID]; l.Stalled && l.Serving && !l.LastResort {
			stalled = append(stalled, p.Name)
		}
		if p.Connected {
			s.Connected++
		}
		if p.State.Living() && !live[p.ID].Stalled {
			alive++
		}
	}
	select {
	case <-g.synced:
		s.Synced = true
	default:
	}
	g.mu.Lock()
	s.ClusterID, s.Cluster = g.cluster.ID, g.cluster.Name
	s.Heard, s.Frozen = g.heard, g.monitor.Frozen()
	var unreached []string
	for addr, t := range g.targets {
		if t.err != "" {
			unreached = append(unreached, addr+": "+t.err)
		}
	}
	for _, r := range g.refusals {
		if g.now().Sub(r.When) < showRefusal {
			s.Refused = append(s.Refused, r)
		}
	}
	g.mu.Unlock()
	slices.SortFunc(s.Refused, func(a, b Refusal) int { return b.When.Compare(a.When) })
	slices.Sort(unreached)

	s.Skew, s.SkewOf = g.Skew()
	s.Summary = fmt.Sprintf("%d of %d peers alive, %d connected", alive, s.Known, s.Connected)
	fail := func(c *health.Code, text, fix string) {
		if len(unreached) > 0 {
			text += " (" + unreached[0] + ")"
		}
		s.Add(c, "", text, fix)
	}
	switch {
	case s.ClusterID == "":
		fail(notJoined, "no peer has let this node into its cluster yet",
			"check that the addresses under join are right and that the secret is the cluster's; or run `nodectl join TOKEN`")
	case other.IsValid() && alive == 0 && g.barred.Load() && g.store.Snapshot().Encryption().Phase == state.PhaseOff:
		fail(outputBlocked, "a firewall of this host, such as a VPN's kill switch, does not let packets to other nodes out",
			"accept packets to the other nodes before the rule that drops them, e.g. `iptables -I OUTPUT -d "+
				other.String()+" -j ACCEPT` for each node")
	case !s.Synced:
		fail(notSynced, "not synced with any peer since start", g.fixAlone(s.Refused))
	case s.Frozen:
		fail(majorityLost, "over half of the nodes were lost at once: withdrawals are frozen", "check this node's network")
	case alive == 0 && expectsPeers(g.store.Snapshot().View()):
		fail(noPeers, "this node reaches none of its peers: it is cut off, or they are all down", g.fixAlone(s.Refused))
	case g.lag.starved():
		s.Add(daemonStarved, "", "this daemon is short of CPU or was frozen: changes and failover are slow",
			"look for load, swapping and CPU limits on this host (`top`, /proc/pressure); it recovers by itself")
	case s.Skew.Abs() > badSkew:
		fail(clockWrong, "this node's clock is "+skewText(-s.Skew)+" that of most peers",
			"set it with NTP (chrony, systemd-timesyncd): the cluster continues, "+
				"but whose change is newer is decided by the clocks, "+
				"and certificates and tokens of others look expired")
	}
	if len(outdated) > 0 {
		s.Add(peerOutdated, "", fmt.Sprintf("%s: refused, because nodenet there is older than %s", word.List(outdated, 3),
			release.Baseline), "upgrade nodenet there; until then its workloads are not used, and it gets no changes")
	}
	if len(stalled) > 0 {
		s.Add(peerStalled, "", "no response from the daemon on "+word.List(stalled, 3)+", whose workloads stay in use",
			"check the load and `systemctl status nodenet` there")
	}
	if note := g.keeper.Note(); note != "" {
		s.Add(secretFile, "", note, "")
	} else if !g.keeper.Held().Settled() {
		s.Summary += "; the cluster secret is being rotated: see `nodectl secret status`"
	}
	if len(s.Refused) > 0 {
		s.Add(peerRefused, "", fmt.Sprintf("refused %s: %s", s.Refused[0].Addr, s.Refused[0].Reason), "")
	}
	return s
}

// expectsPeers reports whether another member should be up. A drained one may be off for maintenance.
func expectsPeers(v *state.View) bool {
	return slices.ContainsFunc(v.Nodes, func(n state.NodeView) bool { return !n.Self && !n.Left && n.Drain == nil })
}

// fixAlone says what to do on a node that reaches no peer.
func (g *Gossip) fixAlone(refused []Refusal) string {
	switch {
	case g.store.Snapshot().Encryption().Phase != state.PhaseOn:
		return fmt.Sprintf("start another node of the cluster, or open ports %d/tcp, %d/tcp and %[2]d/udp between the nodes",
			g.o.SyncPort, g.o.GossipPort)
	case len(refused) > 0: // the port is open
		return refused[0].Reason
	}
	return fmt.Sprintf("start another node of the cluster, or open port %d for TCP and UDP on one", g.o.SyncPort)
}
