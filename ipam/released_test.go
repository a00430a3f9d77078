package ipam

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
)

// restart keeps only what the log has, as kill -9 does.
func (n *simNode) restart(t *testing.T) {
	t.Helper()
	store, alloc := n.store, n.alloc
	n.open(t)
	alloc.Close()
	store.Close()
}

func (n *simNode) releases(t *testing.T, id string, at time.Time) {
	t.Helper()
	put(t, n.store, n.alloc.Release(n.store.Snapshot(), n.id, id, at)...)
}

// gets allocates at a time, and checks the address. Empty: none is free.
func (n *simNode) gets(t *testing.T, r Request, at time.Time, want string) {
	t.Helper()
	r.Now = at
	g, err := attach(n.store, n.id, n.alloc.Allocate, r)
	if want == "" && !errors.Is(err, ErrNeedSpace) || want != "" && g.Addr != ip(want) {
		t.Errorf("%s got %s (error %v), want %q", r.ID, g.Addr, err, want)
	}
}

// fullNode has the endpoints e2 to e6 on the five addresses of its network, .2 to .6.
func fullNode(t *testing.T) (*simNode, spec.Network) {
	t.Helper()
	nw := pods
	nw.Prefix, nw.Block = pfx("10.244.0.0/29"), 29
	_, n := one(t, NetworkSpec(nw))
	for i := 2; i <= 6; i++ {
		must(t, n, req(nw, fmt.Sprint("e", i)))
	}
	return n, nw
}

func TestQuarantineOutlastsARestart(t *testing.T) {
	for name, c := range map[string]struct{ clock, left time.Duration }{
		"at once":                    {left: DefaultRest},
		"after 40 seconds":           {clock: 40 * time.Second, left: 20 * time.Second},
		"with the clock a year back": {clock: -365 * 24 * time.Hour, left: DefaultRest},
	} {
		t.Run(name, func(t *testing.T) {
			n, nw := fullNode(t)
			n.releases(t, "e4", noon)
			n.restart(t)
			start := noon.Add(c.clock)
			n.gets(t, req(nw, "new"), start, "")
			n.gets(t, req(nw, "new"), start.Add(c.left-time.Second), "")
			n.gets(t, req(nw, "new"), start.Add(c.left), "10.244.0.4")
		})
	}
}

func TestQuarantineOfALeaseOutlastsARestart(t *testing.T) {
	_, n := one(t, NetworkSpec(pods))
	lease := state.LeaseValue{Network: "pods", Addr: ip("10.244.0.2"), MAC: "02:00:00:00:00:01"}
	put(t, n.store, n.alloc.ReleaseLease(&lease, noon))
	n.restart(t)
	if left := n.alloc.Resting("pods", lease.Addr, noon.Add(time.Second)); left != DefaultRest-time.Second {
		t.Errorf("in quarantine for %s, want 59s", left)
	}
}

func TestHolderOutlastsARestart(t *testing.T) {
	_, n := one(t, NetworkSpec(pods))
	container := func(id, name string) Request {
		r := req(pods, id)
		r.Name, r.Container = name, true
		return r
	}
	n.gets(t, container("1", "db"), noon, "10.244.0.2")
	n.gets(t, container("2", "web"), noon, "10.244.0.3")
	n.releases(t, "1", noon)
	n.releases(t, "2", noon)
	n.restart(t)
	later := noon.Add(time.Hour)
	n.gets(t, req(pods, "pod"), later, "10.244.0.4")
	n.gets(t, container("3", "job"), later, "10.244.0.5")
	n.gets(t, container("4", "web"), later, "10.244.0.3")
	n.gets(t, container("1", ""), later, "10.244.0.2")
}

// The order is that of the releases, even if the clock has jumped past all quarantines. An address that still forwards
// to a service is the last.
func TestOrderOfReuseOutlastsARestart(t *testing.T) {
	n, nw := fullNode(t)
	for i, id := range []string{"e2", "e5", "e3", "e4"} {
		n.releases(t, id, noon.Add(time.Duration(i)*time.Second))
	}
	put(t, n.store, state.Put(state.Owner, state.KindShadow, "default/api/10.244.0.2",
		state.Shadow{Network: "pods", Addr: ip("10.244.0.2")}))
	n.restart(t)
	for i, want := range []string{"10.244.0.5", "10.244.0.3", "10.244.0.4", "10.244.0.2", ""} {
		n.gets(t, req(nw, fmt.Sprint("new", i)), noon.Add(time.Hour), want)
	}
}

// A shadow keeps its address after the release has expired, until the last service has let go of it.
func TestShadowedAddressComesLast(t *testing.T) {
	_, n := one(t, NetworkSpec(pods))
	container := func(id, want string) {
		t.Helper()
		r := req(pods, id)
		r.Container = true
		n.gets(t, r, noon, want)
	}
	container("client", "10.244.0.2")
	keys := []string{"default/api/10.244.0.3", "default/app/10.244.0.3"}
	for _, key := range keys {
		put(t, n.store, state.Put(state.Owner, state.KindShadow, key, state.Shadow{Network: "pods", Addr: ip("10.244.0.3")}))
	}
	container("first", "10.244.0.4")
	put(t, n.store, state.Del(state.Owner, state.KindShadow, keys[0]))
	container("second", "10.244.0.5")
	put(t, n.store, state.Del(state.Owner, state.KindShadow, keys[1]))
	container("third", "10.244.0.3")
}

func TestReleasesComeBackFromPeers(t *testing.T) {
	c := newCluster(t, 2)
	t.Cleanup(c.close)
	n := c.nodes[0]
	found(t, n, NetworkSpec(pods))
	must(t, n, req(pods, "db"))
	n.releases(t, "db", noon)
	c.sync(t)
	clear(n.log.records)
	n.restart(t)
	if left := n.alloc.Resting("pods", ip("10.244.0.2"), noon); left != 0 {
		t.Fatalf("in quarantine for %s without any record", left)
	}
	if _, err := n.store.MergeDelta(c.nodes[1].store.Snapshot().Delta(n.id, state.Mark{}, 0)); err != nil {
		t.Fatal(err)
	}
	if left := n.alloc.Resting("pods", ip("10.244.0.2"), noon); left != DefaultRest {
		t.Errorf("in quarantine for %s, want %s", left, DefaultRest)
	}
}

func (n *simNode) released() []*state.Released {
	return slices.Collect(state.Of[state.Released](n.store.Snapshot(), n.id))
}

// The IPv6 address of a dual-stack workload follows from the IPv4 address, and needs no record.
func TestDualStackWorkloadHasItsAddressAgain(t *testing.T) {
	nw := pods
	nw.Prefix6 = pfx("fd00:10:244::/112")
	_, n := one(t, NetworkSpec(nw))
	put(t, n.store, state.Put(state.Owner, state.KindNetwork, "pods", nw))
	r := req(nw, "db")
	addr := must(t, n, r).Addr
	for range 20 {
		put(t, n.store, state.Put(state.Owner, state.KindEndpoint, "db", state.Endpoint{ID: "db", Network: "pods",
			Addrs: []netip.Addr{addr, nw.Twin(addr)}}))
		n.releases(t, "db", time.Now())
		n.gets(t, r, time.Now(), addr.String())
	}
	if got := n.released(); len(got) != 1 {
		t.Errorf("%d records of releases, want 1", len(got))
	}
}

func TestReleasesExpire(t *testing.T) {
	n, _ := fullNode(t)
	n.releases(t, "e2", noon)
	n.releases(t, "e3", noon.Add(time.Hour))
	n.restart(t)
	for _, c := range []struct {
		after time.Duration
		left  int
	}{{keepReleased, 2}, {keepReleased + time.Second, 1}, {2 * keepReleased, 0}} {
		put(t, n.store, n.alloc.Expire(n.store.Snapshot(), n.id, noon.Add(c.after))...)
		if got := n.released(); len(got) != c.left {
			t.Errorf("after %s: %d records, want %d", c.after, len(got), c.left)
		}
	}
}

func TestReleasesAreBounded(t *testing.T) {
	_, n := one(t, NetworkSpec(pods))
	lease, at := state.LeaseValue{Network: "pods", Addr: ip("10.244.0.0")}, noon
	n.alloc.Resting("pods", lease.Addr, at) // as in a daemon, the index exists before
	for range maxRests + 100 {
		lease.Addr, at = lease.Addr.Next(), at.Add(time.Second)
		put(t, n.store, n.alloc.ReleaseLease(&lease, at))
		n.alloc.Resting("pods", lease.Addr, at)
	}
	put(t, n.store, n.alloc.Expire(n.store.Snapshot(), n.id, at)...)
	n.restart(t)
	if got := len(n.released()); got > maxRests || n.alloc.Resting("pods", lease.Addr, at) != DefaultRest {
		t.Errorf("%d records, want at most %d, with the newest", got, maxRests)
	}
}
