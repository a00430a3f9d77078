package seen

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/bubble"
)

// inCluster is inBed with peers.
func inCluster(t *testing.T, test func(*bed, *fakePeers)) {
	bubble.Test(t, func(t *testing.T) {
		peers := &fakePeers{watchers: map[state.NodeID]*Watcher{}}
		b := newBed(t)
		b.Peers = peers
		b.start()
		test(b, peers)
	})
}

// addPeers gives a node live peers that respond with what another node has, and returns their IDs.
func (b *bed) addPeers(peers *fakePeers, like *bed, nodes ...state.Node) (ids []state.NodeID) {
	live := map[state.NodeID]state.Live{}
	for _, n := range nodes {
		id := b.Peer(n, b.Config)
		peers.watchers[id] = like.w
		live[id] = state.Live{State: state.Alive}
		ids = append(ids, id)
	}
	b.Store.SetLiveness(live)
	return ids
}

func (b *bed) another() *bed {
	other := newBed(b.t)
	other.start()
	return other
}

func TestAllAsksOtherNodes(t *testing.T) {
	inCluster(t, func(b *bed, peers *fakePeers) {
		other := b.another()
		other.kernelHas(one, at(20), time.Hour)
		other.kernelHas(two, at(30), 0)
		b.kernelHas(one, at(20), 0)
		ids := b.addPeers(peers, other, nodeAt("node2", 12, macOf(12)), nodeAt("node3", 13, macOf(13)))
		b.want("01: .20, 02: .30")
		if s := b.sighting(one); s.Last-s.First != 3600 {
			b.t.Errorf("%+v after calls to %v", s, peers.called)
		}

		missing := func(want ...string) {
			b.t.Helper()
			if list, got := b.w.All(b.t.Context()); !slices.Equal(got, want) || len(list) != 2 {
				b.t.Errorf("%d sightings without those of %v, want 2 without %v", len(list), got, want)
			}
		}
		delete(peers.watchers, ids[1])
		missing() // node3 does not watch
		b.Put(state.Put(state.Cluster, state.KindWebUI, state.WebUIKey, state.WebUI{Host: "ui.home.arpa", Hash: "x"}))
		missing("node3")
		b.Store.SetLiveness(map[state.NodeID]state.Live{ids[0]: {State: state.Alive}, ids[1]: {State: state.Dead}})
		peers.called = nil
		if missing("node3"); !slices.Equal(peers.called, ids[:1]) {
			b.t.Errorf("called %v, want %v", peers.called, ids[:1])
		}
	})
}

func TestLargeClusterIsNotAskedInFull(t *testing.T) {
	inCluster(t, func(b *bed, peers *fakePeers) {
		var nodes []state.Node
		for i := range 2 * maxAsked {
			nodes = append(nodes, nodeAt(fmt.Sprint("peer", i), byte(100+i), macOf(100+i)))
		}
		far := nodeAt("zz", 99, macOf(99))
		far.LANs[0].Addr = netip.MustParsePrefix("192.168.2.2/24")
		ids := b.addPeers(peers, b.another(), append(nodes, far)...)
		if b.all(); len(peers.called) > 0 {
			b.t.Errorf("%d calls to nodes that do not watch", len(peers.called))
		}
		b.watch()
		if b.all(); len(peers.called) != maxAsked || !slices.Contains(peers.called, ids[len(nodes)]) {
			b.t.Errorf("%d calls, want %d with the only node on its LAN", len(peers.called), maxAsked)
		}
	})
}

func TestMerge(t *testing.T) {
	const now = 100000
	has := func(mac string, a Address) []Sighting {
		return []Sighting{{MAC: mac, First: a.Last, Last: a.Last, Addrs: []Address{a}}}
	}
	present := func(last spec.Time) Address { return Address{Addr: at(20), Last: last} }
	former := func(last spec.Time) Address { return Address{Addr: at(20), Last: last, Former: true} }
	m1, m2 := one.String(), two.String()
	for name, test := range map[string]struct {
		a, b report
		site string // of b
		want string
	}{
		"one has learned more": {a: report{Sightings: has(m1, former(1000))}, b: report{Sightings: has(m1, present(1001))},
			want: "01: (.20)"},
		"it has come back": {a: report{Sightings: has(m1, former(1000))}, b: report{Sightings: has(m1, present(1100))},
			want: "01: .20"},
		"one has probed": {a: report{Sightings: has(m1, former(1000)), Watching: true},
			b: report{Sightings: has(m1, present(1100))}, want: "01: (.20)"},
		"taken": {a: report{Sightings: has(m1, present(1000))}, b: report{Sightings: has(m2, present(1100))},
			want: "01: (.20), 02: .20"},
		"at another site": {a: report{Sightings: has(m1, present(1000))}, b: report{Sightings: has(m2, present(1100))},
			site: "branch", want: "01: .20, 02: .20"},
		"nonsense": {a: report{Sightings: has("\x1b[2J", present(1000))}, b: report{Sightings: has(m2, Address{})}},
	} {
		ab, ba := merger{}, merger{}
		ab.add("", test.a)
		ab.add(test.site, test.b)
		ba.add(test.site, test.b)
		ba.add("", test.a)
		for _, g := range []merger{ab, ba} {
			if got := brief(g.list(time.Unix(now, 0))); got != test.want {
				t.Errorf("%s: got %s, want %s", name, got, test.want)
			}
		}
	}
}
