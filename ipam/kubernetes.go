package ipam

import (
	"encoding/binary"
	"net/netip"
	"time"

	"nodenet/internal/state"
)

// Kubernetes allocates ClusterIPs and node ports at random, but leaves a band at the start of each range to users while
// it can (KEP-3070, KEP-3668). A Picker prefers what Kubernetes does not allocate from.

// The node ports that Kubernetes allocates by default. Its API does not show the range.
const firstDynamicPort, lastDynamicPort = 30086, 32767

// kubernetesPicks returns the part of a ring that Kubernetes allocates from; empty: there is no Kubernetes.
func kubernetesPicks(sn *state.Snapshot, ring string) (set []addrRange) {
	k := sn.Kubernetes()
	if k.Cluster == "" {
		return nil
	}
	if ring == state.RingNodePorts {
		return []addrRange{{PortAddr(firstDynamicPort), PortAddr(lastDynamicPort)}}
	}
	for _, p := range k.Ranges {
		if !p.Addr().Is4() {
			continue
		}
		dynamic := rangeOf(p)
		if size := Size(p); size > 16 {
			band := uint32(min(max(16, size/16), 256))
			first := binary.BigEndian.Uint32(dynamic.from.AsSlice()) + band + 1
			dynamic.from = netip.AddrFrom4([4]byte(binary.BigEndian.AppendUint32(nil, first)))
		}
		set = append(set, dynamic)
	}
	return normal(set)
}

// askedBits is the prefix length of the most that a node asks for at once. The band of node ports has only 86.
const askedBits = 29

// clearOfKubernetes picks an address that Kubernetes will not allocate; invalid: any will do. If only other nodes have
// one, it returns an optional NeedSpaceError.
func (p *Picker) clearOfKubernetes(r *picks, within addrRange, start netip.Addr,
	free func(netip.Addr) bool) (netip.Addr, error) {
	dynamic := intersect(kubernetesPicks(p.sn, r.Name), []addrRange{within})
	if len(dynamic) == 0 {
		return netip.Addr{}, nil
	}
	preferred := subtract([]addrRange{within}, dynamic)
	if a, ok := pick(intersect(r.usable(p.self, time.Now()), preferred), start, free); ok {
		return a, nil
	}
	if p.MayAsk == nil || !p.MayAsk(r.Name) {
		return netip.Addr{}, nil
	}
	a, ok := pick(subtract(preferred, r.owned(p.self)), start, func(a netip.Addr) bool {
		return p.sn.Live()[r.Owner(a)].State == state.Alive && free(a)
	})
	if !ok {
		return netip.Addr{}, nil
	}
	want := netip.PrefixFrom(a, a.BitLen())
	for bits := a.BitLen() - 1; bits >= askedBits; bits-- {
		if wider := netip.PrefixFrom(a, bits).Masked(); r.Owns(r.Owner(a), wider) {
			want = wider
		}
	}
	return netip.Addr{}, &NeedSpaceError{Ring: r.Name, Want: want, Optional: true}
}
