package liveness

import (
	"cmp"
	"maps"
	"time"

	"nodenet/internal/state"
)

const (
	freezeWindow = 15 * time.Second // losses within it count together
	freezeLimit  = 10 * time.Minute // longest freeze of withdrawals
	// FullMesh is up to how many other nodes a node has a link to each, and so hears from each every second.
	FullMesh = 8
)

// tracker turns membership events, signs of life on the stream and node
// records into liveness. It is pure: time comes in as an argument. Not safe
// for concurrent use.
type tracker struct {
	self    state.NodeID
	started time.Time
	company time.Time // when the first other node was heard; zero: alone since start
	t       Timings

	members map[state.NodeID]*Member
	live    map[state.NodeID]state.Live // replaced, never changed
	freeze  *freeze
	told    map[state.NodeID]time.Time // since when nodes are dead that this process never saw alive
	flaps   map[state.NodeID]*flap
	copies  map[state.NodeID]map[uint64]bool // epochs of copies of a node's disk

	stalls   map[state.NodeID]*flap // like flaps, for a daemon that stalls
	silences map[state.NodeID]*silence
	outages  map[state.NodeID]outage
	probing  int           // probes of silences that run
	slack    time.Duration // added to timeouts, because this node is late itself

	// mark is how far a node's signed history is known; nil: not at all.
	mark      func(state.NodeID) state.Mark
	forgotten int // how many of the known nodes are
	size      int // see Monitor.Size

	doubts map[state.NodeID]doubt
	base   map[state.NodeID]state.Mark // see CaughtUp; nil: it has not been yet
}

// freeze holds back withdrawals while this node is probably the one that is
// cut off.
type freeze struct {
	since    time.Time
	base     int // live nodes before the loss, this one included
	lost     map[state.NodeID]bool
	isolated time.Time // when this node last had no contact with any peer
}

func newTracker(self state.NodeID, t Timings, now time.Time) *tracker {
	return &tracker{self: self, started: now, t: t, members: map[state.NodeID]*Member{},
		live: map[state.NodeID]state.Live{}, told: map[state.NodeID]time.Time{}, flaps: map[state.NodeID]*flap{},
		doubts: map[state.NodeID]doubt{}, stalls: map[state.NodeID]*flap{}, silences: map[state.NodeID]*silence{},
		outages: map[state.NodeID]outage{}}
}

// join notes that memberlist has seen a node, and reports whether that counts:
// an older epoch than the one known is a leftover of a former life.
func (k *tracker) join(id state.NodeID, m Member) bool {
	if k.copies[id][m.Epoch] {
		return false
	}
	if old := k.members[id]; old != nil {
		if m.Epoch < old.Epoch {
			return false
		}
		if old.Acked.After(m.Acked) {
			m.Acked = old.Acked
		}
	}
	m.Up = true
	k.members[id] = &m
	return true
}

// leave notes that memberlist gave a node up. The leave of an old epoch
// changes nothing: with the epoch in its name, a restarted node is seen to
// join before its former self is seen to leave.
func (k *tracker) leave(id state.NodeID, epoch uint64) bool {
	m := k.members[id]
	if m == nil || m.Epoch != epoch || !m.Up {
		return false
	}
	m.Up = false
	return true
}

// ignoreEpoch puts back what was known of a node before a copy of its disk joined
// with a newer epoch, and ignores that epoch from now on.
func (k *tracker) ignoreEpoch(id state.NodeID, was Member, epoch uint64) {
	if k.copies == nil {
		k.copies = map[state.NodeID]map[uint64]bool{}
	}
	if k.copies[id] == nil || len(k.copies[id]) >= 16 {
		k.copies[id] = map[uint64]bool{}
	}
	k.copies[id][epoch] = true
	if m := k.members[id]; m != nil && m.Epoch == epoch {
		k.members[id] = &was
	}
}

// signed returns the mark of a node's history; zero: unknown.
func (k *tracker) signed(id state.NodeID) state.Mark {
	if k.mark == nil {
		return state.Mark{}
	}
	return k.mark(id)
}

func (k *tracker) ack(id state.NodeID, epoch uint64, now time.Time) {
	if m := k.members[id]; m != nil && m.Epoch == epoch {
		m.Acked = now
	}
}

// compute returns the liveness of every node that has a record, a membership
// or a stream, and when to look again at the latest. heard holds the last sign
// of life on a stream, left the nodes whose own records say that they left.
func (k *tracker) compute(now time.Time, known []state.NodeID, left map[state.NodeID]bool,
	heard map[state.NodeID]time.Time) (map[state.NodeID]state.Live, time.Duration) {
	ids := make(map[state.NodeID]bool, len(known)+1)
	for _, id := range known {
		ids[id] = true
	}
	up := 1
	var contact time.Time // the last with any peer
	for id, m := range k.members {
		ids[id] = true
		if m.Up {
			up++
		}
		if id != k.self && m.Acked.After(contact) {
			contact = m.Acked
		}
	}
	for id, h := range heard {
		ids[id] = true
		if h.After(contact) {
			contact = h
		}
	}
	ids[k.self] = true
	k.size = len(ids) - k.forgotten
	for id := range left {
		if ids[id] {
			k.size--
		}
	}

	// memberlist does not publish its suspicions. A member that answers
	// neither on the stream nor to probes for this long is one. Without a link
	// to each member, two lost probes would look the same.
	overdue, meshed := max(k.t.Life, 3*time.Duration(up)*k.t.Probe)+k.slack, k.size-1 <= FullMesh
	k.reviewOutages(now, heard)
	timed := meshed || len(k.outages) > 0 // time alone may change the result
	out := make(map[state.NodeID]state.Live, len(ids))
	for id := range ids {
		was, seen := k.live[id]
		m := k.members[id]
		h := heard[id]
		talking := !h.IsZero() && now.Sub(h) < k.t.Life
		// A large cluster's membership takes a while to show a new node, whose link may be quiet or closed by then.
		joining := !meshed && m == nil && was.State.Living() && now.Sub(h) < k.t.Grace+3*k.slack
		k.review(id, !h.IsZero(), talking)
		shown := m != nil && m.Up && k.proven(id)
		if shown || m != nil && !m.Up || !h.IsZero() {
			delete(k.told, id) // our own probes know better
		}
		told, isTold := k.told[id]
		st := state.Unknown
		switch {
		case left[id]:
			st = state.Left
		case id == k.self || talking || joining:
			st = state.Alive
		case shown:
			st = state.Alive
			if meshed && !m.Acked.IsZero() && now.Sub(m.Acked) > overdue && now.Sub(h) > overdue {
				st = state.Suspect
			}
		case isTold || k.doubts[id].dead || m != nil && !m.Up || !h.IsZero():
			st = state.Dead
		}
		st, stalled := k.weigh(id, was.State, st, now)
		if st == state.Alive && k.unreachable(id) {
			st = state.Suspect
		}
		timed = timed || joining || talking && !shown || k.late(id, now) || k.forwards(id, now) ||
			st == state.Dead && now.Sub(was.Since) < k.t.Keep // its link may speak again
		l := state.Live{State: st, Since: was.Since, Stalled: stalled}
		if !seen || was.State != st {
			l.Since = now
			if !seen && st == state.Unknown {
				l.Since = k.started
			}
			if s := k.silences[id]; st == state.Dead && s != nil && now.Sub(s.since) < k.t.Hold {
				l.Since = s.since // the probe does not prolong the hold
			}
			if st == state.Dead && isTold {
				l.Since = told
			}
		}
		out[id] = l
		if st == state.Dead && !isTold && !k.doubts[id].dead {
			k.doubts[id] = doubt{mark: k.signed(id), dead: true}
		}
	}
	if k.company.IsZero() && k.accompanied(out) {
		k.company = now
	}
	if !k.starting(now) {
		k.prune(ids)
	}
	k.massLoss(now, contact, out)
	k.countDeaths(now, out)
	k.countStalls(now, out)
	for id, l := range out {
		out[id] = k.withOutage(id, k.serve(id, l, now))
	}
	k.live = out
	return maps.Clone(out), k.next(now, out, timed)
}

// serve decides how the records of a node in some state are used.
func (k *tracker) serve(id state.NodeID, l state.Live, now time.Time) state.Live {
	was := k.live[id]
	switch l.State {
	case state.Alive, state.Suspect:
		l.Serving = !l.Stalled || k.forwards(id, now)
		l.Flapping = k.hold(id, now) > 0
		l.Unsteady = k.stalls[id] != nil && k.stalls[id].hold(now) > 0
	case state.Dead:
		_, told := k.told[id]
		held := was.Serving && now.Sub(l.Since) < k.t.Hold || k.freeze != nil && k.freeze.lost[id]
		l.LastResort = !told && !held && was.Serving && k.forwards(id, now)
		l.Serving = !told && held || l.LastResort
	case state.Unknown:
		// A node without a peer goes on with its saved state: it cannot tell
		// whether the others are gone or itself is cut off.
		l.Serving = k.starting(now) || was.Serving && k.late(id, now) && k.forwards(id, now)
	}
	return l
}

// accompanied reports whether another node is there.
func (k *tracker) accompanied(live map[state.NodeID]state.Live) bool {
	for id, l := range live {
		if id != k.self && l.State.Living() {
			return true
		}
	}
	return false
}

// countDeaths adds to the penalties of those that died just now. Deaths that
// may be our own network's fault do not count: those of a freeze, and any while
// nobody else is there.
func (k *tracker) countDeaths(now time.Time, cur map[state.NodeID]state.Live) {
	company := k.accompanied(cur)
	for id, l := range cur {
		was := k.live[id].State
		if l.State != state.Dead || was != state.Alive && was != state.Suspect || !company || k.freeze != nil {
			continue
		}
		f := k.flaps[id]
		if f == nil {
			f = &flap{}
			k.flaps[id] = f
		}
		f.add(flapDeath, now)
		f.counted = true
	}
	for id, l := range cur {
		f := k.flaps[id]
		if f == nil || !f.counted || l.State != state.Dead {
			continue
		}
		if k.freeze != nil || !company && now.Sub(l.Since) <= freezeWindow {
			f.add(-flapDeath, now) // it was the first of many
			f.counted = false
		}
	}
	for id, f := range k.flaps {
		if f.hold(now) == 0 && f.now(now) < 1 || cur[id].State == state.Left {
			delete(k.flaps, id)
		}
	}
}

// countStalls adds to the penalties of the nodes that have just recovered from a stall.
func (k *tracker) countStalls(now time.Time, cur map[state.NodeID]state.Live) {
	for id, l := range cur {
		if l.State == state.Alive && k.live[id].Stalled {
			k.stalls[id] = cmp.Or(k.stalls[id], &flap{})
			k.stalls[id].add(flapDeath, now)
		}
	}
	maps.DeleteFunc(k.stalls, func(_ state.NodeID, f *flap) bool { return f.hold(now) == 0 && f.now(now) < 1 })
}

// hold returns how much longer services prefer other nodes to a flapping one.
func (k *tracker) hold(id state.NodeID, now time.Time) time.Duration {
	if f := k.flaps[id]; f != nil {
		return f.hold(now)
	}
	return 0
}

// massLoss begins and ends a freeze: when over half of at least five live
// nodes are lost within one window, it is more likely that this node is cut
// off than that all of them died. It ends when most are back, or after
// freezeLimit: a real mass outage must not be served for ever.
//
// The membership probes one node at a time, so in a large cluster it would take minutes to lose half. Therefore one
// loss is enough for a node that has had no contact with any peer since before that loss.
func (k *tracker) massLoss(now, contact time.Time, cur map[state.NodeID]state.Live) {
	alive, isolated, missing := 0, false, false
	quiet := len(cur)-1 > FullMesh && !contact.IsZero() && now.Sub(contact) > k.t.Life
	lost := map[state.NodeID]bool{}
	for id, l := range cur {
		switch l.State {
		case state.Alive, state.Suspect:
			alive++
		case state.Dead:
			if _, told := k.told[id]; !told && now.Sub(l.Since) <= freezeWindow {
				lost[id] = true
				isolated = isolated || quiet && l.Since.After(contact) && k.live[id].State != state.Dead
			}
			missing = missing || k.freeze != nil && k.freeze.lost[id]
		}
	}
	if f := k.freeze; f != nil {
		if quiet {
			f.isolated = now
		}
		recovers := missing && now.Sub(f.isolated) < freezeWindow
		if 2*alive > f.base && !recovers || now.Sub(f.since) > freezeLimit {
			k.freeze = nil
			return
		}
		maps.Copy(f.lost, lost) // stragglers of the same event
		return
	}
	base := alive + len(lost)
	if base < 5 || 2*len(lost) <= base && !isolated {
		return
	}
	k.freeze = &freeze{since: now, base: base, lost: lost}
	if isolated {
		k.freeze.isolated = now
	}
}

// next is how long the result stays valid without a new event.
func (k *tracker) next(now time.Time, cur map[state.NodeID]state.Live, timed bool) time.Duration {
	d := k.t.Grace
	if timed || k.freeze != nil {
		d = k.t.Life / 2
	} else if !k.company.IsZero() && k.starting(now) {
		d -= now.Sub(k.company)
	}
	for id, l := range cur {
		if l.Flapping {
			d = min(d, k.hold(id, now))
		}
		if (l.State == state.Dead || l.Stalled) && l.Serving {
			if rest := k.t.Hold - now.Sub(l.Since); rest > 0 {
				d = min(d, rest)
			}
		}
	}
	return max(d, 10*time.Millisecond)
}
