package ipam

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"testing"
	"time"

	"nodenet/internal/state"
)

// A node forgets another one and dies before anybody hears of it. The rest of
// the majority then forgets both. When the node comes back, its takeover
// counts for nothing.
func TestTakeoverThatNobodyHeardOf(t *testing.T) {
	c := newCluster(t, 4)
	t.Cleanup(c.close)
	a, dead, b, d := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3]
	found(t, a, simSpecs...)
	c.sync(t)
	if err := Grow(context.Background(), dead.store, dead.id, ringID, simSpecs[0], netip.Prefix{}, c); err != nil {
		t.Fatal(err)
	}
	c.sync(t)
	part := Resolve(b.store.Snapshot(), "pods", ringID).Owned(dead.id)[0]

	takeOver(t, a, dead, b, d)
	takeOver(t, b, a, d)
	takeOver(t, b, dead, d)

	c.sync(t)
	for _, n := range c.nodes {
		r := Resolve(n.store.Snapshot(), "pods", ringID)
		if owner := r.Owner(part.Addr()); owner != b.id || len(r.Contested()) > 0 {
			t.Errorf("%s sees %s with %s, want %s; contested: %+v", n.id.Short(), part, owner.Short(), b.id.Short(), r.Contested())
		}
	}
}

// A majority forgets the founder of a network that it never heard of, and
// founds that network anew while the founder comes back. No address is given
// twice meanwhile, and the founder gives up what it had.
func TestNetworkFoundedTwice(t *testing.T) {
	c := newCluster(t, 3)
	t.Cleanup(c.close)
	a, b, d := c.nodes[0], c.nodes[1], c.nodes[2]
	found(t, a, simSpecs...)
	c.sync(t)
	found(t, a, NetworkSpec(lateNet))
	late := func(id string) Request { return Request{Network: lateNet, RingID: ringID, ID: id, Now: time.Now()} }
	if _, err := attach(a.store, a.id, a.alloc.Allocate, late("old")); err != nil {
		t.Fatal(err)
	}
	takeOver(t, b, a, d)
	if err := confirm(b, 0); err != nil {
		t.Fatal(err)
	}
	a.close()
	a.open(t)
	merge(t, b, a, nil, 0)
	giveWay(t, a)
	if g, err := attach(a.store, a.id, a.alloc.Allocate, late("new")); !errors.Is(err, ErrNeedSpace) && !errors.Is(err, ErrInUse) {
		t.Errorf("the founder gives out %v (%v) before it can know whether the network was founded anew", g.Addr, err)
	}
	found(t, b, NetworkSpec(lateNet))
	c.sync(t)
	giveWay(t, a)
	sn := a.store.Snapshot()
	ep, _ := state.Lookup[state.Endpoint](sn, state.ID{Class: state.Owner, Kind: state.KindEndpoint, Owner: a.id, Key: "old"})
	if owner := Resolve(sn, lateNet.Name, ringID).Owner(lateNet.Prefix.Addr()); owner != b.id || ep.Ready {
		t.Errorf("the network belongs to %s, want %s; the founder's endpoint: %+v", owner.Short(), b.id.Short(), ep)
	}
}

// A node forgets a dead one and is cut off before anybody hears of it. The dead
// node is started again and goes on. When the takeover becomes known, neither
// that node nor one that got space from it since loses anything.
func TestOwnerRunsAgainBeforeTakeoverIsKnown(t *testing.T) {
	for _, forgotten := range []bool{false, true} {
		t.Run(fmt.Sprintf("claimant forgotten %v", forgotten), func(t *testing.T) {
			c := newCluster(t, 4)
			t.Cleanup(c.close)
			owner, guest, claimant, other := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3]
			found(t, owner, simSpecs...)
			c.sync(t)
			takeOver(t, claimant, owner, guest, other)

			// The owner runs again. The others can tell it of the claim only.
			merge(t, guest, owner, nil, 0)
			giveWay(t, owner)
			if err := Grow(context.Background(), guest.store, guest.id, ringID, simSpecs[0], netip.Prefix{}, c); err != nil {
				t.Fatal(err)
			}
			for _, n := range []*simNode{owner, guest} {
				if _, err := attach(n.store, n.id, n.alloc.Allocate, Request{Network: podsNet, RingID: ringID, ID: "db", Now: time.Now()}); err != nil {
					t.Fatal(err)
				}
			}
			if forgotten {
				takeOver(t, owner, claimant, guest, other)
			}

			c.sync(t)
			for _, n := range c.nodes {
				giveWay(t, n)
			}
			c.sync(t)
			if err := confirm(claimant, 0); err != nil && !errors.Is(err, ErrClaim) {
				t.Fatal(err)
			}
			c.sync(t)
			for _, n := range []*simNode{owner, guest} {
				giveWay(t, n)
				id := state.ID{Class: state.Owner, Kind: state.KindEndpoint, Owner: n.id, Key: "db"}
				if ep, _ := state.Lookup[state.Endpoint](n.store.Snapshot(), id); !ep.Ready {
					t.Errorf("endpoint of %s: %s", nodeName(n.store.Snapshot(), n.id), ep.Why)
				}
			}
		})
	}
}

// Two nodes take over the space of the same dead one, and neither hears of the
// other. Once the first of them uses the space, the second cannot have it.
func TestTwoTakeoversOfOneNode(t *testing.T) {
	c := newCluster(t, 5)
	t.Cleanup(c.close)
	dead, first, second, x, y := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3], c.nodes[4]
	found(t, dead, simSpecs...)
	c.sync(t)
	takeOver(t, first, dead, x, y)
	takeOver(t, second, dead, x, y)

	merge(t, x, first, nil, 0)
	if err := confirm(first, 0); !errors.Is(err, ErrClaim) {
		t.Errorf("confirmed though another node has claimed since: %v", err)
	}
	complete(t, first, x, y)
	if _, err := attach(first.store, first.id, first.alloc.Allocate, Request{Network: podsNet, RingID: ringID, ID: "db", Now: time.Now()}); err != nil {
		t.Fatal(err)
	}

	complete(t, second, first, x, y)
	c.sync(t)
	if ops := GiveWay(first.store.Snapshot(), first.id, ringID); len(ops) > 0 {
		t.Errorf("space in use was taken from a node that is not forgotten: %v", ops)
	}
}

// complete confirms what a node took over earlier, as it does after a crash.
func complete(tb fatal, n *simNode, agree ...*simNode) {
	tb.Helper()
	takeOver(tb, n, nil, agree...)
	for _, o := range agree {
		merge(tb, n, o, nil, 0)
	}
	if err := confirm(n, 0); err != nil {
		tb.Fatalf("confirm: %v", err)
	}
}

func giveWay(tb fatal, n *simNode) {
	tb.Helper()
	if err := write(n.store, func(sn *state.Snapshot) ([]state.Op, error) { return GiveWay(sn, n.id, ringID), nil }); err != nil {
		tb.Fatalf("give way: %v", err)
	}
}
