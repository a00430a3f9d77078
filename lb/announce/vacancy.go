package announce

import (
	"net/netip"
	"time"

	"nodenet/internal/state"
)

// A node takes an address once it knows that no other host has it. Probes for each of many addresses would use up the
// budget that their announcements need, so it also takes other evidence:
//
//	the former owner was seen to announce it, and   the address is free
//	  its standby has found it gone                 at once
//	  it is alive, and so releases the address      after probeTime
//	  it has missed probes for other addresses      after probeTime

const (
	// heardFor is for how long a node's announcement shows that no host outside the cluster had the address first.
	heardFor = 3 * repeatEvery
	// absentProbes in a row must go unanswered until a node is taken to have released all its addresses.
	absentProbes = 3
	// yieldedProbes must go unanswered until a rival has released one address.
	yieldedProbes = 2
)

// absence counts the probes that a node has missed, for any of its addresses.
type absence struct {
	answered time.Time // when it last did; zero: not lately
	probes   int
	lastSent time.Time // of the first absentProbes
}

// probePace spreads the probes for different addresses on one link. The node that still has them responds to each, and
// cannot delay that for its own budget.
type probePace struct {
	addr     netip.Addr // of the last probe
	sent     time.Time
	answered time.Time // by a node
}

// earliest returns when an address may be probed.
func (p *probePace) earliest(addr netip.Addr) time.Time {
	const (
		responseTime = 25 * time.Millisecond
		answeredGap  = 500 * time.Millisecond
	)
	switch {
	case addr == p.addr:
		return time.Time{}
	case p.sent.Sub(p.answered) < 2*answeredGap:
		return p.sent.Add(answeredGap)
	}
	return p.sent.Add(responseTime)
}

// probeDue returns when the next probe may be sent.
func (a *announcer) probeDue() time.Time { return later(a.probeAt, a.port.probes.earliest(a.addr)) }

// hear notes which node claims the address on the LAN; empty: a host outside the cluster.
func (a *announcer) hear(node state.NodeID, now time.Time) {
	a.heard = node
	a.heardAt = now
}

// beginProbing starts to find out whether the address is free.
func (a *announcer) beginProbing(now time.Time) {
	a.unanswered = 0
	a.probeAt = now
	a.freeAt = now.Add(probeTime)
	a.vouched = a.from != "" && a.heard == a.from && now.Sub(a.heardAt) < heardFor
	a.released = false
	switch {
	case a.vouched && a.s.opt.Standby.Gone(a.from):
		a.released = true
		a.freeAt = now
	case a.awaitsPreferred():
		a.freeAt = now.Add(probeUnknown)
	case a.vouched && a.plan.Living(a.from):
		// Taking the ingress address from a node that keeps it would cut its connections.
		a.released = a.plan.Role != state.RoleIngress && !a.returning(now)
	}
}

// sharesEvidence reports whether the probes for other addresses of the former owner count for this one.
func (a *announcer) sharesEvidence() bool {
	return a.vouched && (a.phase == yielded || !a.plan.Living(a.from))
}

// needsProbe reports whether an address in the phase probing is to be probed.
func (a *announcer) needsProbe() bool {
	_, absent := a.absence()
	return !a.released && !absent
}

// absence returns that of the former owner, and whether it is enough for this address.
func (a *announcer) absence() (absence, bool) {
	x := a.s.absences[a.from]
	return x, a.sharesEvidence() && a.plan.Role != state.RoleIngress && x.probes >= absentProbes
}

// probe asks whether another host has the address.
func (a *announcer) probe(now time.Time) {
	a.send("probe", a.question())
	a.port.probes.addr = a.addr
	a.port.probes.sent = now
	a.unanswered++
	if a.phase == yielded {
		a.probeAt = now.Add(a.watch(now))
	} else {
		a.probeAt = now.Add(probeEvery)
	}
	switch { // the budget may have delayed it
	case a.phase == probing && a.unanswered == 1:
		a.freeAt = later(a.freeAt, now.Add(probeTime))
	case a.phase == yielded && a.unanswered == yieldedProbes:
		a.freeAt = later(a.freeAt, now.Add(probeEvery))
	}
	if x := a.s.absences[a.from]; a.sharesEvidence() && x.probes < absentProbes {
		x.probes++
		x.lastSent = now
		a.s.absences[a.from] = x
	}
}

// freeFrom returns when the address can be taken unless a host answers before. False: that takes more probes, or the
// address does not wait for it.
func (a *announcer) freeFrom(now time.Time) (time.Time, bool) {
	switch {
	case a.phase == probing && (a.released || a.unanswered > 0), a.phase == yielded && a.unanswered >= yieldedProbes:
		return a.freeAt, true
	case a.phase != probing && a.phase != yielded:
		return time.Time{}, false
	}
	x, absent := a.absence()
	silent := later(x.lastSent.Add(probeEvery), x.answered.Add(silence(a.watchNode(now))))
	return later(a.freeAt, silent), absent
}
