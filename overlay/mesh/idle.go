package mesh

import (
	"net/netip"
	"slices"
	"time"

	"nodenet/internal/state"
)

// A site's uplink may be metered, so a small cluster pings an idle path through NAT less often. The path is active
// again when it carries traffic, when a ping is overdue, or when one end has another address.
const (
	// Only the node behind a router can repair its paths after the router's address has changed. It finds that out
	// by the pings to one relay.
	idleRelayPing = 5 * time.Second
	idleNATPing   = mappingTime      // its other paths
	idlePing      = 30 * time.Second // a node that others can reach
	idleSearch    = 30 * time.Second // for a direct path

	// A path is in use after activePolls polls in a row with traffic, or after activeBytes in one. Membership and
	// data-path probes send less.
	activePolls, activeBytes = 4, 16 << 10
	// keepaliveBytes are two of WireGuard's keep-alives, which get no response.
	keepaliveBytes = 64

	// settleTime is for how long after a fault a path is not quiet.
	settleTime = 10 * time.Second
	// absentTime is after how long a dead peer is searched for at the idle rate.
	absentTime = 2 * time.Minute
)

// activity is what decides whether the path to a peer is idle.
type activity struct {
	activeUntil time.Time
	faultAt     time.Time      // when a ping was last overdue, or an address changed
	polls       int            // with traffic, in a row
	pingedFrom  netip.AddrPort // the source of the peer's last direct ping
	quiet       bool           // see Mesh.Quiet
}

// count takes the bytes of one poll.
func (a *activity) count(bytes int64, now time.Time) {
	if a.polls++; bytes <= keepaliveBytes {
		a.polls = 0
	}
	if a.polls >= activePolls || bytes >= activeBytes {
		a.activeUntil = now.Add(busyTime)
	}
}

func (a *activity) fault(now time.Time) { a.faultAt, a.activeUntil = now, now.Add(busyTime) }

// remote reports whether the path to a peer of a small cluster leads through NAT, and not over a common LAN.
func (m *Mesh) remote(p *peer) bool { return !m.large() && m.throughNAT(p) }

// Metered reports whether the path to a node may cross a metered line: it leads through NAT, or is not known yet.
func (m *Mesh) Metered(id state.NodeID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := m.peers[id]
	return p == nil || m.throughNAT(p)
}

func (m *Mesh) throughNAT(p *peer) bool {
	if !m.place.nat && !p.rec.NAT {
		return false
	}
	if !p.isLocal(p.direct) {
		return true
	}
	a := p.direct.Addr()
	return !a.IsPrivate() && !slices.ContainsFunc(m.place.local, netip.PrefixFrom(a, min(a.BitLen()-8, 64)).Contains)
}

func (m *Mesh) idle(p *peer, now time.Time) bool { return m.remote(p) && now.After(p.activeUntil) }

// pingInterval returns how often the path to a peer is pinged.
func (m *Mesh) pingInterval(p *peer, now time.Time) time.Duration {
	switch {
	case !m.idle(p, now) || p.living && p.unanswered > keepaliveBytes && !p.pingedSince(p.sentAt):
		return pingEvery
	case !m.place.nat:
		return idlePing
	case len(m.place.relays) > 0 && m.place.relays[0] == p.id:
		return idleRelayPing
	}
	return idleNATPing
}

func (p *peer) pingedSince(t time.Time) bool {
	return p.straight.pinged.After(t) || p.around.pinged.After(t)
}

// searchInterval returns the time between two attempts to find a direct path, after the first ones.
func (m *Mesh) searchInterval(p *peer, now time.Time) time.Duration {
	if m.idle(p, now) {
		return idleSearch
	}
	return searchEvery
}

// assess notes a path that does not respond, and decides whether the peer is quiet.
func (m *Mesh) assess(p *peer, now time.Time) {
	path := p.working(now)
	if path == nil || !path.answers(now, doubtAfter) {
		switch {
		case path != nil && slices.Contains(m.place.relays, p.id): // the fault may be that of this node's uplink
			m.faultAll(now)
		case p.living || p.lost.IsZero() || now.Sub(p.lost) < absentTime:
			p.fault(now)
		}
	}
	was := p.quiet
	p.quiet = path != nil && p.living && m.remote(p) && now.Sub(p.faultAt) > settleTime
	if was && !p.quiet && m.o.Recheck != nil {
		m.o.Recheck()
	}
}

func (m *Mesh) faultAll(now time.Time) {
	for _, p := range m.peers {
		p.fault(now)
	}
}

// resting reports whether there are remote peers, and all their paths are idle.
func (m *Mesh) resting(now time.Time) (some bool) {
	for _, p := range m.peers {
		if m.remote(p) {
			if some = true; !m.idle(p, now) {
				return false
			}
		}
	}
	return some
}

// Quiet reports whether a node is at another site, and the pings of the mesh show that its daemon and the path work.
// Other keep-alives can then be rare.
func (m *Mesh) Quiet(id state.NodeID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := m.peers[id]
	return p != nil && p.quiet
}
