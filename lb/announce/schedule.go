package announce

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"nodenet/internal/paths/neighbor"
	"nodenet/internal/state"
)

// All packets wait for the budget of their interface, so their order matters when many addresses move.

// purpose is why a packet is sent, the most urgent first.
type purpose uint8

const (
	redirect     purpose = iota // an announcement to clients that send to another host
	firstProbe                  // without it, the address cannot be taken
	introduce                   // the first announcement of an address that no other node had
	verified                    // an announcement whose probe must not grow old
	second                      // the next one soon after it, or one for a node that was away
	reannounce                  // a further announcement
	furtherProbe                // of an address that is being taken, or that another host has
	check                       // a probe of an address that this node has
)

func (p purpose) class() neighbor.Class {
	switch p {
	case redirect, firstProbe, introduce, verified:
		return neighbor.Urgent
	case second, furtherProbe:
		return neighbor.Spare
	}
	return neighbor.Background
}

// outgoing is a packet that an announcer wants to send.
type outgoing struct {
	*announcer
	purpose  purpose
	due      time.Time
	verifies bool // it is the probe before that announcement
}

// compare puts the addresses of the ingress and of DNS first, because many services depend on each.
func (o outgoing) compare(other outgoing) int {
	if o.purpose.class() != neighbor.Urgent && other.purpose.class() != neighbor.Urgent {
		return cmp.Or(cmp.Compare(o.purpose.class(), other.purpose.class()),
			o.due.Compare(other.due), o.probeAt.Compare(other.probeAt), o.addr.Compare(other.addr))
	}
	isService := func(o outgoing) int {
		if o.plan.Role == state.RoleService {
			return 1
		}
		return 0
	}
	return cmp.Or(cmp.Compare(o.purpose, other.purpose), cmp.Compare(isService(o), isService(other)),
		o.due.Compare(other.due), o.addr.Compare(other.addr))
}

// transmit takes the addresses that are free, and sends what is due and fits the budget. It returns when to call it
// again; zero: not before something changes.
func (s *Speaker) transmit(now time.Time) (next time.Time) {
	var queue []outgoing
	for _, a := range s.announcers {
		if free, known := a.freeFrom(now); known && !now.Before(free) {
			a.take(now, "no other host has it")
		}
		queue = a.appendOutgoing(queue, now)
	}
	slices.SortFunc(queue, outgoing.compare)
	for _, o := range queue {
		if !now.Before(o.due) && o.wanted(now) && s.opt.Budget.Take(o.port.link.Index, o.purpose.class()) {
			o.transmit(now)
		}
	}

	awaited := map[state.NodeID]bool{}
	for _, a := range s.announcers {
		if free, known := a.freeFrom(now); known {
			next = earlier(next, free)
		}
		for _, o := range a.appendOutgoing(nil, now) {
			next = earlier(next, later(o.due, s.opt.Budget.Next(o.port.link.Index, o.purpose.class())))
		}
		if a.phase == probing || a.phase == yielded {
			awaited[a.from] = true
		}
	}
	maps.DeleteFunc(s.absences, func(id state.NodeID, _ absence) bool { return !awaited[id] })
	return next
}

// earlier takes the zero time for never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// appendOutgoing adds the next packets of the address.
func (a *announcer) appendOutgoing(queue []outgoing, now time.Time) []outgoing {
	switch {
	case a.phase == announced:
		queue = append(queue, a.nextAnnouncement(now))
		if a.mayBePartitioned() {
			queue = append(queue, outgoing{announcer: a, purpose: check, due: later(a.probeAt, a.port.checkAt)})
		}
	case a.phase == yielded:
		queue = append(queue, outgoing{announcer: a, purpose: furtherProbe, due: a.probeDue()})
	case a.phase != probing || !a.needsProbe():
	case a.unanswered == 0:
		queue = append(queue, outgoing{announcer: a, purpose: firstProbe, due: a.probeDue()})
	default:
		queue = append(queue, outgoing{announcer: a, purpose: furtherProbe, due: a.probeDue()})
	}
	return queue
}

// wanted reports whether a queued packet is still needed after those before it.
func (o outgoing) wanted(now time.Time) bool {
	switch {
	case o.verifies:
		return !now.Before(o.port.probes.earliest(o.addr))
	case o.purpose == check:
		return !now.Before(o.port.checkAt)
	case o.purpose == firstProbe, o.purpose == furtherProbe:
		return !now.Before(o.probeDue()) && (o.phase != probing || o.needsProbe())
	}
	return true
}

// transmit sends a packet for which the budget has room.
func (o outgoing) transmit(now time.Time) {
	switch {
	case o.verifies:
		o.verify(now)
	case o.purpose == check:
		o.send("probe", o.question())
		o.probeAt = now.Add(checkEvery)
		o.port.checkAt = now.Add(checkGap)
	case o.purpose == firstProbe, o.purpose == furtherProbe:
		o.probe(now)
	default:
		o.announce(now)
	}
}

// announce sends one announcement, and plans the next. Those of the burst that the budget has delayed are left out.
func (a *announcer) announce(now time.Time) {
	forms := neighbor.Announcement(a.addr, a.port.link.MAC, a.port.link.Local)
	if a.send("announce", forms[a.sent%len(forms)]) {
		a.s.m.announcements.Inc()
	}
	if a.newMAC {
		a.s.opt.Budget.ExpectReply(a.port.link.Index)
	}
	a.purpose = reannounce
	if a.newMAC && now.Sub(a.first) < burst[1] {
		a.purpose = second
	}
	a.newMAC = false
	a.clear.next = false
	a.clear.probed = false
	a.sent++
	switch i := slices.IndexFunc(burst, func(d time.Duration) bool { return a.first.Add(d).After(now) }); {
	case i >= 0:
		a.next = a.first.Add(burst[i])
	case a.sent < minAnnouncements:
		a.next = now.Add(time.Second)
	default:
		a.next = now.Add(repeatEvery)
	}
}
