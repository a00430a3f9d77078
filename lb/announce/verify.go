package announce

import (
	"slices"
	"time"

	"nodenet/internal/paths/neighbor"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

// A node cannot see its own absence, such as a pause of its VM, in which another node may have taken its addresses. An
// announcement would then draw the clients back. So it first probes the address, and announces it only if no member
// responds. Meanwhile it keeps responding to requests, because mostly nothing has happened.

const (
	// clearFor is how long a takeover or an unanswered probe shows that no other member has the address. A standby
	// needs longer to take it.
	clearFor = 750 * time.Millisecond
	// verifyTime is the wait for a response to that probe. A longer one would more often begin during an outage.
	verifyTime = 50 * time.Millisecond
)

// clearance is the knowledge that no other member has an address.
type clearance struct {
	from, until time.Time
	probed      bool // a probe awaits its announcement
	// next lets the next announcement pass however long it waits for the budget. A probe for each address would double
	// the time of a failover.
	next  bool
	retry time.Time // of the probe, after a member has responded
}

// nextAnnouncement returns the announcement that is due next, or the probe that it needs first.
func (a *announcer) nextAnnouncement(now time.Time) outgoing {
	due := later(a.next, a.clear.from)
	alone := len(a.plan.Order) == 1 && a.clear.retry.IsZero()
	switch cleared := later(due, now).Before(a.clear.until); {
	case cleared && a.clear.probed:
		return outgoing{announcer: a, purpose: min(a.purpose, verified), due: due}
	case cleared, alone, a.clear.next:
		return outgoing{announcer: a, purpose: a.purpose, due: due}
	}
	due = later(later(a.next, a.clear.retry), a.port.probes.earliest(a.addr))
	return outgoing{announcer: a, purpose: a.purpose, due: due, verifies: true}
}

// verify probes an address that this node has. A solicitation is used where possible, because kernels respond to it.
func (a *announcer) verify(now time.Time) {
	question := a.question()
	if l := &a.port.link; a.addr.Is6() && l.Local.IsValid() {
		question = neighbor.Solicitation(a.addr, l.MAC, l.Local)
	}
	a.send("probe", question)
	a.port.probes.addr = a.addr
	a.port.probes.sent = now
	a.clear = clearance{from: now.Add(verifyTime), until: now.Add(clearFor), probed: true}
}

// contest holds the announcements back while another member responds for the address too. Once that one has released
// it, they bring back the clients that it has drawn.
func (a *announcer) contest(now time.Time) {
	a.clear = clearance{retry: now.Add(a.watchNode(now))}
	a.repeat(now, second)
}

// noteReturns announces again when a candidate is back. It may have had the address while the two nodes were cut off
// from each other, or still take itself for the holder.
func (a *announcer) noteReturns(was *placement.FloatingIP, now time.Time) {
	returned := func(c placement.Candidate) bool {
		return c.State == state.Alive && was.Rank(c.Node) >= 0 && !was.Living(c.Node)
	}
	if !slices.ContainsFunc(a.plan.Order, returned) {
		return
	}
	a.repeat(now, second) // that node still forwards what arrives

	own := a.plan.Rank(a.s.plan.Self)
	switch {
	case slices.ContainsFunc(a.plan.Order[own+1:], returned):
		// This node may have been away itself, so its last probe may have reached nobody.
		a.clear = clearance{retry: a.clear.retry}
		a.rejoin = now
	case a.plan.Role != state.RoleIngress:
		// A preferred node would respond to a probe, and has to learn of the takeover. The ingress has terms for that.
		a.clear.next = true
	}
}

// doubtAll verifies all addresses of a link, after another node has taken one of them over.
func (s *Speaker) doubtAll(p *port, now time.Time) {
	if now.Sub(p.doubted) < returnTime {
		return
	}
	p.doubted = now
	for _, a := range s.announcers {
		if a.port == p && a.phase == announced {
			a.clear = clearance{}
			a.repeat(now, reannounce)
		}
	}
}

// noteLateness makes the queued announcements wait for a probe if the daemon has been stopped.
func (s *Speaker) noteLateness(now time.Time) {
	if s.due.IsZero() || now.Sub(s.due) < clearFor {
		return
	}
	for _, a := range s.announcers {
		a.clear.next = false
	}
}
