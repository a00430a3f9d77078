package gossip

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"nodenet/internal/state"
)

// TestJoinBesideALateMember: a member that joined or returned after the horizon was raised has not vouched for it.
// That must not make the next node refuse the cluster state.
func TestJoinBesideALateMember(t *testing.T) {
	for name, admit := range map[string]func(f *fleet, founder *fleetNode) *fleetNode{
		"new": func(f *fleet, founder *fleetNode) *fleetNode {
			raiseAlone(f, founder)
			late := f.add()
			meetTwice(f, late, founder)
			return late
		},
		"new, and declared dead once": func(f *fleet, founder *fleetNode) *fleetNode {
			raiseAlone(f, founder)
			late := f.add()
			meetTwice(f, late, founder)
			signOfLife := state.Synced{Back: late.s.Snapshot().AsOf()} // as showLife writes it
			write(f.t, late.s, state.Put(state.Owner, state.KindSynced, "self", signOfLife))
			return late
		},
		"forgotten, and back before it expired": func(f *fleet, founder *fleetNode) *fleetNode {
			late := f.add()
			f.mingle(founder, late)
			founder.forget(late)
			raiseAlone(f, founder)
			meetTwice(f, late, founder)
			late.comeBack()
			return late
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, 1)
			t.Cleanup(f.close)
			founder := f.all[0]
			founder.put("kept", "1")
			late := admit(f, founder)
			meetTwice(f, late, founder)
			if members, _ := founder.s.Snapshot().Members(); len(members) != 2 {
				t.Fatalf("%d members, want 2", len(members))
			}

			f.refused = 0 // a returning node refuses buckets until the founder's extent has followed them
			next := f.add()
			meetTwice(f, next, founder)
			if f.refused > 0 {
				t.Errorf("the horizon was refused %d times", f.refused)
			}
			if got, want := next.s.Snapshot().Horizon().Before, founder.s.Snapshot().Horizon().Before; got != want {
				t.Errorf("horizon %s, want %s", got.Time(), want.Time())
			}
			f.want(map[string]string{"kept": "1"}, next)
		})
	}
}

// raiseAlone lets the only member raise the horizon, some hours later.
func raiseAlone(f *fleet, n *fleetNode) {
	f.now = f.now.Add(3 * time.Hour)
	n.extent()
	n.raise()
	if n.s.Snapshot().Horizon().Before == 0 {
		f.t.Fatal("the horizon was not raised")
	}
}

// meetTwice lets each of two nodes start one exchange.
func meetTwice(f *fleet, a, b *fleetNode) {
	f.meet(a, b, true)
	f.meet(b, a, true)
}

// TestJoinAfterForget: in a large state, a forgotten node's old extent arrives before the record that forgets it.
// A new node must not take that node for a member. An established one must not let a peer remove its members.
func TestJoinAfterForget(t *testing.T) {
	for name, c := range map[string]struct{ fresh, accepts bool }{
		"new node":         {fresh: true, accepts: true},
		"established node": {},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, 2)
			t.Cleanup(f.close)
			former, founder := f.all[0], f.all[1] // histories are sent in the order of IDs
			var large []state.Op
			for i := range 2 * chunkBytes / 1000 {
				value := state.Health{Why: strings.Repeat("x", 1000)}
				large = append(large, state.Put(state.Owner, state.KindHealth, strconv.Itoa(i), value))
			}
			write(t, founder.s, large...)
			f.mingle(founder, former)
			founder.forget(former)
			raiseAlone(f, founder)

			next := f.add()
			next.rep.fresh = func() bool { return c.fresh }
			meetTwice(f, next, founder)
			if f.refused == 0 {
				t.Fatal("the buckets came first: this shows nothing")
			}
			accepted := next.s.Snapshot().Horizon().Before == founder.s.Snapshot().Horizon().Before
			if accepted != c.accepts {
				t.Errorf("horizon accepted: %t", accepted)
			}
		})
	}
}
