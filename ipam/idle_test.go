package ipam

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
)

// closingDonor answers as a node does, and its closed block is known at once.
type closingDonor struct {
	*cluster
	t *testing.T
}

func (c closingDonor) Ask(ctx context.Context, to state.NodeID, q Ask) ([]state.Record, error) {
	n := c.nodes[0]
	if err := write(n.store, func(sn *state.Snapshot) ([]state.Op, error) {
		return n.alloc.CloseIdle(sn, n.id, q, time.Now()), nil
	}); err != nil {
		return nil, err
	}
	c.sync(c.t)
	return c.cluster.Ask(ctx, to, q)
}

// TestIdleBlockGoesToANodeInNeed: ended leases do not keep a block from a node without addresses. Live ones do.
func TestIdleBlockGoesToANodeInNeed(t *testing.T) {
	c := newCluster(t, 2)
	t.Cleanup(c.close)
	a, b := c.nodes[0], c.nodes[1]
	small := pods
	small.Prefix = pfx("10.244.0.0/22")
	found(t, a, NetworkSpec(small))
	put(t, a.store, state.Put(state.Owner, state.KindNetwork, "pods", small))
	var leases []state.LeaseValue
	for i := range 4 {
		p := pfx(fmt.Sprintf("10.244.%d.0/24", i))
		l := state.LeaseValue{Network: "pods", Addr: ip(fmt.Sprintf("10.244.%d.9", i)), Server: a.id,
			Expires: time.Now().Add(time.Hour).Unix()}
		leases = append(leases, l)
		put(t, a.store, state.Put(state.Owner, state.KindBlock, blockKey("pods", p), state.Block{Network: "pods", Prefix: p}))
		put(t, a.store, state.Put(state.Lease, state.KindLease, l.Key(), l))
	}
	grow := func() error {
		c.sync(t)
		return Grow(t.Context(), b.store, b.id, ringID, NetworkSpec(small), netip.Prefix{}, closingDonor{c, t})
	}
	if err := grow(); !errors.Is(err, ErrExhausted) {
		t.Errorf("while the leases last: %v", err)
	}
	for _, l := range leases {
		put(t, a.store, l.End(time.Now().Unix()))
	}
	if err := grow(); err != nil || len(a.blocks()) != 3 {
		t.Errorf("%v; left open: %v, want all but one", err, a.blocks())
	}
	must(t, b, req(small, "w"))
}

func TestFree(t *testing.T) {
	c := newCluster(t, 1)
	t.Cleanup(c.close)
	n := c.nodes[0]
	want := func(nw spec.Network, free, total uint64) {
		t.Helper()
		f, all, err := n.alloc.Free(n.store.Snapshot(), n.id, req(nw, ""))
		if err != nil || f != free || all != total {
			t.Errorf("%s: %d of %d free (%v), want %d of %d", nw.Name, f, all, err, free, total)
		}
	}
	vms := spec.Network{Name: "vms", Prefix: pfx("192.168.15.0/29"), Overlay: spec.OverlayNone,
		Exclude: []netip.Prefix{pfx("192.168.15.4/30")}}
	want(vms, 2, 2)
	r := spec.Reservation{Network: "vms", Addr: ip("192.168.15.3"), Name: "printer"}
	l := state.LeaseValue{Network: "vms", Addr: ip("192.168.15.2"), Local: true, Server: n.id,
		Expires: time.Now().Add(time.Hour).Unix()}
	put(t, n.store, state.Put(state.Cluster, state.KindReservation, r.Key(), r))
	put(t, n.store, state.Put(state.Lease, state.KindLease, l.Key(), l))
	want(vms, 0, 2)
	put(t, n.store, l.End(1))
	want(vms, 1, 2)

	// Blocks that are not open yet count.
	small := pods
	small.Prefix = pfx("10.244.0.0/22")
	found(t, n, NetworkSpec(small))
	must(t, n, req(small, "w"))
	want(small, 4*253-1, 4*253)
}
