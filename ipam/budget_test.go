package ipam

import (
	"net/netip"
	"testing"

	"nodenet/internal/state"
	"nodenet/test/harness/needs"
	"nodenet/test/repo/budget"
)

func TestAllocateBudget(t *testing.T) {
	needs.NoRaceDetector(t, "it empties pools")
	_, n := one(t, NetworkSpec(pods))
	for i := range byte(64) {
		b := state.Block{Network: pods.Name, Prefix: netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 244, i, 0}), 24)}
		put(t, n.store, state.Put(state.Owner, state.KindBlock, blockKey(b.Network, b.Prefix), b))
	}
	sn := n.store.Snapshot()
	allocations := testing.AllocsPerRun(50, func() {
		if _, ops, err := n.alloc.Allocate(sn, n.id, req(pods, "a")); err != nil || len(ops) > 0 {
			t.Fatalf("got %v and %v, want an address of an open block", ops, err)
		}
	})
	budget.Check(t, "allocations for an address among 64 blocks", int(allocations))
}
