package ipam

import (
	"cmp"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// machineOff is how long a block stays open for machines that had addresses in it and were
// switched off.
const machineOff = 24 * time.Hour

// CloseBlocks returns the ops that close the blocks of self which nobody uses: their routes
// go, and other nodes can have the ranges. A block stays open while an address in it
// rests or has a lease, and where the next workloads need it: a network keeps at least
// half a block of free addresses. The pinned block stays too, and the first, because the
// node's own connections to services come from the address of the bridge in it.
func (a *Allocator) CloseBlocks(sn *state.Snapshot, self state.NodeID, now time.Time) (ops []state.Op) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if now.Sub(a.born) < DefaultRest { // earlier versions stored no releases, and the clock may have jumped
		return nil
	}
	a.dropRemoved(sn, self)
	for _, b := range a.unused(sn, self, now, machineOff) {
		ops = append(ops, closeOp(b))
	}
	return ops
}

func closeOp(b *state.Block) state.Op {
	return state.Del(state.Owner, state.KindBlock, blockKey(b.Network, b.Prefix))
}

// unused returns the blocks for CloseBlocks, in address order. A lease that has ended counts as a use for the time
// off. Callers hold mu.
func (a *Allocator) unused(sn *state.Snapshot, self state.NodeID, now time.Time, off time.Duration) (
	list []*state.Block,
) {
	if a.feed != nil {
		a.follow(now)
	}
	blocks := slices.Collect(state.Of[state.Block](sn, self))
	used := make(map[*state.Block]uint64, len(blocks))
	gateways := map[netip.Addr]bool{} // of endpoints that may lie outside the gateway's block
	note := func(network string, addr netip.Addr) {
		for _, b := range blocks {
			if b.Network == network && b.Prefix.Contains(addr) {
				used[b]++
			}
		}
	}
	for _, e := range state.ClaimsOf[state.Endpoint](sn, self) {
		for _, addr := range e.Addrs {
			note(e.Network, addr)
		}
		if isRouted(e) {
			gateways[e.Gateway] = true
		}
	}
	nets, free := map[string]*spec.Network{}, map[string]uint64{}
	for n := range state.Of[spec.Network](sn, self) {
		nets[n.Name] = n
	}
	for _, b := range blocks {
		if n := nets[b.Network]; n != nil {
			used[b] += keptIn(sn, n, b, gateways)
		}
	}
	for _, l := range state.Claims[state.LeaseValue](sn) {
		n := nets[l.Network]
		back := n != nil && n.Prefix.Contains(l.Addr) && now.Sub(time.Unix(l.Expires, 0)) < off
		if !l.Ended || back {
			note(l.Network, l.Addr)
		}
	}
	for k, r := range a.rests {
		if now.Sub(r.at) < DefaultRest {
			note(k.network, k.addr)
		}
	}
	for _, b := range blocks {
		if n := nets[b.Network]; gives(n, b) {
			free[n.Name] += usable(n, b.Prefix) - min(used[b], usable(n, b.Prefix))
		}
	}
	slices.SortFunc(blocks, func(x, y *state.Block) int { return x.Prefix.Compare(y.Prefix) })
	first := map[string]bool{}
	for _, b := range blocks {
		n := nets[b.Network]
		if gives(n, b) {
			size := usable(n, b.Prefix)
			stays := !first[n.Name] || b.Prefix == n.Pin.Masked()
			if first[n.Name] = true; stays || used[b] > 0 || 2*(free[n.Name]-size) < size {
				continue
			}
			free[n.Name] -= size
		}
		unreadable := n == nil && sn.Has(state.ID{Class: state.Owner, Kind: state.KindNetwork, Owner: self, Key: b.Network})
		if used[b] > 0 || unreadable {
			continue
		}
		list = append(list, b)
	}
	return list
}

// keptIn returns how many addresses of a block count as used because of static addresses.
func keptIn(sn *state.Snapshot, n *spec.Network, b *state.Block, gateways map[netip.Addr]bool) (count uint64) {
	gw := cmp.Or(b.Gateway, gateway(n, b.Prefix))
	if gateways[gw] {
		count++
	}
	if !gives(n, b) {
		return count
	}
	for _, a := range keptAddrs(sn, n) {
		if a == gw {
			return usable(n, b.Prefix)
		}
		if b.Prefix.Contains(a) && never(n, a, b.Prefix) == "" {
			count++
		}
	}
	return count
}

// CloseNetwork returns the ops that close all blocks of self in a network that it has no more.
func CloseNetwork(sn *state.Snapshot, self state.NodeID, network string) (ops []state.Op) {
	for b := range state.Of[state.Block](sn, self) {
		if b.Network == network {
			ops = append(ops, closeOp(b))
		}
	}
	return ops
}

// gives reports whether workloads of a network get addresses in a block. The network is
// nil if the node does not have it any more.
func gives(n *spec.Network, b *state.Block) bool {
	return n != nil && !n.Local() && !b.Former() && n.Prefix.Contains(b.Prefix.Addr())
}

// ChangeRange returns the ops by which the workloads of self keep their addresses when
// its definition of a network changes from old to now: blocks outside of the new ranges
// stay open until they are empty, and give out no more addresses.
func ChangeRange(sn *state.Snapshot, self state.NodeID, old, now *spec.Network) (ops []state.Op) {
	if old.Prefix == now.Prefix && old.Prefix6 == now.Prefix6 && reflect.DeepEqual(old.Sets, now.Sets) {
		return nil
	}
	var blocks []state.Block
	for b := range state.Of[state.Block](sn, self) {
		if b.Network == old.Name {
			blocks = append(blocks, *b)
		}
	}
	if old.Local() {
		for _, s := range slices.Concat(old.AddressSets()...) {
			blocks = append(blocks, state.Block{Network: old.Name, Prefix: s.Prefix})
		}
	}
	subnets := slices.Concat(now.AddressSets()...)
	for _, b := range blocks {
		key := blockKey(b.Network, b.Prefix)
		if !b.Former() {
			b.Range, b.Range6, b.Gateway = old.Prefix, old.Prefix6, old.GatewayIn(b.Prefix)
			if len(old.Sets) > 0 {
				b.Range = b.Prefix
			}
		}
		twin := b.Twin(nil)
		inside := slices.ContainsFunc(subnets, func(s spec.Subnet) bool { return word.Inside(b.Prefix, s.Prefix) })
		switch fits := inside && now.GatewayIn(b.Prefix) == b.Gateway &&
			(!twin.IsValid() || twin == now.TwinPrefix(b.Prefix)); {
		case fits && now.Local():
			ops = append(ops, state.Del(state.Owner, state.KindBlock, key))
			continue
		case fits:
			b.Range, b.Range6, b.Gateway = netip.Prefix{}, netip.Prefix{}, netip.Addr{}
		}
		ops = append(ops, state.Put(state.Owner, state.KindBlock, key, b))
	}
	return ops
}
