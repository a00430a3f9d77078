package gossip

import (
	"net/netip"
	"testing"
	"time"

	"nodenet/internal/state"
)

// age lets days pass in which some nodes run and collect.
func (f *fleet) age(days time.Duration, nodes ...*fleetNode) {
	f.now = f.now.Add(days * 24 * time.Hour)
	for range 2 {
		f.mingle(nodes...)
		nodes[0].raise()
		write(f.t, nodes[0].s, nodes[0].s.Snapshot().ExpireForgotten()...)
	}
	f.mingle(nodes...)
}

func TestFormerMembersExpire(t *testing.T) {
	for name, end := range map[string]func(f *fleet, a, x *fleetNode){
		"left": func(f *fleet, a, x *fleetNode) {
			write(f.t, x.s, state.Put(state.Owner, state.KindNode, "self", state.Node{Left: true}))
			f.meet(a, x, true)
		},
		"forgotten": func(_ *fleet, a, x *fleetNode) { a.forget(x) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, 4)
			t.Cleanup(f.close)
			a, b, c, x := f.all[0], f.all[1], f.all[2], f.all[3]
			ring := state.Range{Ring: "old", RingID: "r", Prefix: netip.MustParsePrefix("10.1.0.0/16"), Owner: a.id}
			id := state.ID{Class: state.Ring, Kind: state.KindRing, Key: "old/10.1.0.0/16/r/" + string(a.id)}
			write(t, a.s, state.Put(id.Class, id.Kind, id.Key, ring))
			a.put("kept", "1")
			a.put("doomed", "1")
			f.mingle(a, b, c, x)
			backup := c.log.clone()
			want := func(when string, nodes ...*fleetNode) {
				t.Helper()
				f.want(map[string]string{"kept": "1"}, nodes...)
				for _, n := range nodes {
					sn := n.s.Snapshot()
					if _, kept := sn.Get(id); kept || len(sn.Heads()) != len(nodes) || forgotten(sn, x.id) != 0 {
						t.Fatalf("%s: %d heads, ring kept %t, forgotten %d", when, len(sn.Heads()), kept, forgotten(sn, x.id))
					}
				}
			}

			f.age(100, a, b, c)
			if !a.s.Snapshot().Has(state.SelfID(x.id)) {
				t.Fatal("a member that is only down was dropped")
			}
			end(f, a, x)
			a.del("doomed")
			write(t, a.s, state.Del(id.Class, id.Kind, id.Key))
			f.age(40, a, b, c)
			f.age(40, a, b, c)
			b.start()
			want("after 80 days", a, b, c)

			c.log = backup
			c.start()
			c.join()
			f.meet(c, a, false)
			if a.s.Snapshot().Has(state.SelfID(x.id)) {
				t.Fatal("a backup brought the former member back")
			}
			f.mingle(c, a, b)
			want("after a restore", a, b, c)

			if name == "forgotten" { // it ran all the time
				f.meet(x, a, false)
				write(t, x.s, x.s.Snapshot().Renew()...)
				f.meet(x, a, false)
				if !a.s.Snapshot().Has(state.SelfID(x.id)) {
					t.Fatal("the node is not accepted again")
				}
				f.mingle(a, b, c, x)
				want("after its return", a, b, c, x)
			}
		})
	}
}
