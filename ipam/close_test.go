package ipam

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/bubble"
)

func (n *simNode) blocks() (out []string) {
	for b := range state.Of[state.Block](n.store.Snapshot(), n.id) {
		text := b.Prefix.String()
		if b.Former() {
			text += " of " + strings.TrimSpace(fmt.Sprint(b.Range, " via ", b.Gateway))
		}
		out = append(out, text)
	}
	slices.Sort(out)
	return out
}

func (n *simNode) closeAt(t *testing.T, now time.Time) {
	t.Helper()
	if err := write(n.store, func(sn *state.Snapshot) ([]state.Op, error) {
		return n.alloc.CloseBlocks(sn, n.id, now), nil
	}); err != nil {
		t.Fatal(err)
	}
}

// TestEmptyBlocksAreReturned: a node that has had workloads in all blocks of a network
// does not keep them from the others.
// It runs in virtual time, because a release that is written seconds after its time rests from the write on.
func TestEmptyBlocksAreReturned(t *testing.T) { bubble.Test(t, emptyBlocksAreReturned) }

func emptyBlocksAreReturned(t *testing.T) {
	c := newCluster(t, 2)
	t.Cleanup(c.close)
	a, b := c.nodes[0], c.nodes[1]
	small := pods
	small.Prefix, small.Pin = pfx("10.244.0.0/22"), pfx("10.244.1.0/24")
	found(t, a, NetworkSpec(small))
	put(t, a.store, state.Put(state.Owner, state.KindNetwork, "pods", small))
	const workloads = 4 * 253
	id := func(i int) string { return fmt.Sprint("w", i) }
	for i := range workloads {
		must(t, a, req(small, id(i)))
	}
	now := time.Now()
	grow := func() error {
		c.sync(t)
		return Grow(context.Background(), b.store, b.id, ringID, NetworkSpec(small), netip.Prefix{}, c)
	}
	release := func(from, to int) {
		t.Helper()
		if err := write(a.store, func(sn *state.Snapshot) (ops []state.Op, _ error) {
			for i := from; i < to; i++ {
				ops = append(ops, a.alloc.Release(sn, a.id, id(i), now)...)
			}
			return ops, nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	release(1, workloads)
	a.closeAt(t, now.Add(DefaultRest-time.Second))
	if err := grow(); !errors.Is(err, ErrExhausted) || len(a.blocks()) != 4 {
		t.Errorf("%v while addresses rest: %v", a.blocks(), err)
	}
	lease := state.LeaseValue{Network: "pods", Addr: ip("10.244.2.9"), MAC: "02:00:00:00:00:01", Server: a.id}
	put(t, a.store, state.Put(state.Lease, state.KindLease, lease.Key(), lease))
	a.closeAt(t, now.Add(DefaultRest))
	if got := a.blocks(); !slices.Equal(got, []string{"10.244.0.0/24", "10.244.1.0/24", "10.244.2.0/24"}) { // first, pinned, leased
		t.Errorf("left open: %v", got)
	}
	if err := grow(); err != nil {
		t.Errorf("the other node got nothing: %v", err)
	}
	small.Pin = netip.Prefix{}
	must(t, b, req(small, "other"))

	// Without workloads it keeps one, and of a network that was removed none.
	release(0, 1)
	put(t, a.store, state.Put(state.Owner, state.KindNetwork, "pods", small)) // not pinned any more
	put(t, a.store, lease.End(now.Unix()))
	a.closeAt(t, now.Add(DefaultRest))
	if got := a.blocks(); !slices.Equal(got, []string{"10.244.0.0/24", "10.244.2.0/24"}) {
		t.Errorf("left open for a machine that was switched off: %v", got)
	}
	put(t, a.store, lease.End(now.Add(-machineOff).Unix()))
	a.closeAt(t, now.Add(DefaultRest))
	if got := a.blocks(); !slices.Equal(got, []string{"10.244.0.0/24"}) {
		t.Errorf("left open without workloads: %v", got)
	}
	put(t, a.store, state.Del(state.Owner, state.KindNetwork, "pods"))
	a.closeAt(t, now.Add(DefaultRest))
	if got := a.blocks(); len(got) != 0 {
		t.Errorf("left open without the network: %v", got)
	}
}

// TestChangeRange: workloads keep their addresses when the range of their network
// changes, new ones get theirs from the new range, and the old range ends with the last.
func TestChangeRange(t *testing.T) {
	moved := func(n spec.Network, prefix, prefix6, gateway string) spec.Network {
		n.Prefix, n.Gateway = pfx(prefix), netip.Addr{}
		if n.Prefix6 = (netip.Prefix{}); prefix6 != "" {
			n.Prefix6 = pfx(prefix6)
		}
		if gateway != "" {
			n.Gateway = ip(gateway)
		}
		return n
	}
	plain := spec.Network{Name: "pods", Block: 24, Overlay: spec.OverlayVXLAN}
	lan := spec.Network{Name: "pods", Overlay: spec.OverlayNone}
	for name, tt := range map[string]struct {
		old, now spec.Network
		blocks   []string // right after the change
		next     string   // address of the next workload
	}{
		"another range": {moved(plain, "10.244.0.0/16", "", "10.244.0.254"), moved(plain, "10.50.0.0/16", "", ""),
			[]string{"10.244.0.0/24 of 10.244.0.0/16 via 10.244.0.254"}, "10.50.0.2"},
		"a wider range": {moved(plain, "10.244.0.0/24", "", ""), moved(plain, "10.244.0.0/16", "", ""),
			[]string{"10.244.0.0/24"}, "10.244.0.3"},
		"a narrower range": {moved(plain, "10.244.0.0/16", "", ""), moved(plain, "10.244.0.0/20", "", ""),
			[]string{"10.244.0.0/24"}, "10.244.0.3"},
		"IPv6 is added": {moved(plain, "10.244.0.0/16", "", ""), moved(plain, "10.244.0.0/16", "fd00:a::/112", ""),
			[]string{"10.244.0.0/24"}, "10.244.0.3"},
		"another IPv6 range": {moved(plain, "10.244.0.0/16", "fd00:a::/112", ""), moved(plain, "10.244.0.0/16", "fd00:b::/112", ""),
			[]string{"10.244.0.0/24 of 10.244.0.0/16 via 10.244.0.1"}, "10.244.1.2"},
		"a network of the node's own": {moved(lan, "192.0.2.0/24", "", "192.0.2.9"), moved(lan, "198.51.100.0/24", "", ""),
			[]string{"192.0.2.0/24 of 192.0.2.0/24 via 192.0.2.9"}, "198.51.100.2"},
	} {
		t.Run(name, func(t *testing.T) {
			_, a := one(t, ServicesSpec(vipRange))
			change := func(old, now spec.Network) {
				t.Helper()
				if err := write(a.store, func(sn *state.Snapshot) ([]state.Op, error) {
					return append(ChangeRange(sn, a.id, &old, &now), state.Put(state.Owner, state.KindNetwork, "pods", now)), nil
				}); err != nil {
					t.Fatal(err)
				}
				if !now.Local() {
					found(t, a, NetworkSpec(now))
				}
			}
			change(tt.old, tt.old)
			before := must(t, a, req(tt.old, "before"))
			opened := a.blocks()
			change(tt.old, tt.now)
			if got := a.blocks(); !slices.Equal(got, tt.blocks) {
				t.Errorf("blocks %v, want %v", got, tt.blocks)
			}
			if g := must(t, a, req(tt.now, "after")); g.Addr.String() != tt.next {
				t.Errorf("the next workload gets %s, want %s", g.Addr, tt.next)
			}
			change(tt.now, tt.old)
			added := !tt.old.Prefix6.IsValid() && tt.now.Prefix6.IsValid() // and has workloads by now
			if got := a.blocks(); !slices.Equal(got[:len(opened)], opened) && !added {
				t.Errorf("blocks %v after the way back, want %v and others", got, opened)
			}
			change(tt.old, tt.now)
			if err := write(a.store, func(sn *state.Snapshot) ([]state.Op, error) {
				return a.alloc.Release(sn, a.id, "before", time.Now()), nil
			}); err != nil {
				t.Fatal(err)
			}
			a.closeAt(t, time.Now().Add(2*DefaultRest))
			for b := range state.Of[state.Block](a.store.Snapshot(), a.id) {
				if b.Former() {
					t.Errorf("%s is open without a workload; %s was the last", b.Prefix, before.Addr)
				}
			}
		})
	}
}
