package ipam

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"time"

	"go4.org/netipx"

	"nodenet/internal/state"
	"nodenet/spec"
)

// Kubernetes allocates ClusterIPs and node ports at random, but leaves a band at the start of each range to users while
// it can (KEP-3070, KEP-3668). A Picker prefers what Kubernetes does not allocate from.

// The node ports that Kubernetes allocates by default. Its API does not show the range.
const firstDynamicPort, lastDynamicPort = 30086, 32767

// kubernetesPicks returns the part of a ring that Kubernetes allocates from; empty: there is no Kubernetes.
func kubernetesPicks(sn *state.Snapshot, ring string) (set []netipx.IPRange) {
	k := sn.Kubernetes()
	if k.Cluster == "" {
		return nil
	}
	if ring == state.RingNodePorts {
		return []netipx.IPRange{netipx.IPRangeFrom(PortAddr(firstDynamicPort), PortAddr(lastDynamicPort))}
	}
	for _, p := range k.Ranges {
		if !p.Addr().Is4() {
			continue
		}
		dynamic := rangeOf(p)
		if size := Size(p); size > 16 {
			band := uint32(min(max(16, size/16), 256))
			first := binary.BigEndian.Uint32(dynamic.From().AsSlice()) + band + 1
			dynamic = netipx.IPRangeFrom(netip.AddrFrom4([4]byte(binary.BigEndian.AppendUint32(nil, first))), dynamic.To())
		}
		set = append(set, dynamic)
	}
	return normal(set)
}

// askedBits is the prefix length of the most that a node asks for at once. The band of node ports has only 86.
const askedBits = 30

// clearOf picks an address outside a set; invalid: any will do. If only other nodes have
// one, it returns an optional NeedSpaceError.
func (p *Picker) clearOf(avoid []netipx.IPRange, r *picks, within netipx.IPRange, start netip.Addr,
	free func(netip.Addr) bool) (netip.Addr, error) {
	avoid = intersect(avoid, []netipx.IPRange{within})
	if len(avoid) == 0 {
		return netip.Addr{}, nil
	}
	preferred := subtract([]netipx.IPRange{within}, avoid)
	own := intersect(r.usable(p.self, time.Now()), preferred)
	if a, ok := pick(own, skipRun(own, start, free), free); ok {
		return a, nil
	}
	if p.MayAsk == nil || !p.MayAsk(r.Name) {
		return netip.Addr{}, nil
	}
	// From the end, because owners allocate from the beginning.
	for _, block := range slices.Backward(smallBlocks(subtract(preferred, r.owned(p.self)))) {
		owner := r.Owner(block.Addr())
		_, used := pick([]netipx.IPRange{rangeOf(block)}, block.Addr(), func(a netip.Addr) bool { return !free(a) })
		if !used && r.Owns(owner, block) && p.sn.Live()[owner].State == state.Alive {
			return netip.Addr{}, &NeedSpaceError{Ring: r.Name, Want: block, Optional: true}
		}
	}
	return netip.Addr{}, nil
}

// smallBlocks splits a set into prefixes of at most askedBits. Of a large set, it returns the first few hundred.
func smallBlocks(set []netipx.IPRange) (blocks []netip.Prefix) {
	const most = 512
	for _, p := range prefixes(set) {
		for a := p.Addr(); p.Contains(a) && len(blocks) < most; {
			block := netip.PrefixFrom(a, max(p.Bits(), askedBits))
			blocks = append(blocks, block)
			a = spec.Last(block).Next()
		}
	}
	return blocks
}
