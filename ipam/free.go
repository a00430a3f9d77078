package ipam

import (
	"maps"
	"net/netip"
	"slices"

	"go4.org/netipx"

	"nodenet/internal/state"
	"nodenet/spec"
)

// Free counts the addresses that self could give to a new machine, and all that machines can have there: in its open
// blocks, and in those that it could open or get from a living node. Resting and remembered addresses are free;
// reserved ones are not. more are blocks of other nodes to count too.
func (a *Allocator) Free(sn *state.Snapshot, self state.NodeID, r Request, more ...netip.Prefix) (free, total uint64,
	err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	r.Network.Sets = r.Network.Sets[:min(1, len(r.Network.Sets))] // a workload has an address of each
	s, err := a.pool(sn, self, r)
	if err != nil {
		return 0, 0, err
	}
	var excluded, set []netipx.IPRange
	for _, x := range slices.Concat(s.net.Exclude, s.net.Withheld()) {
		if x.IsValid() {
			excluded = append(excluded, rangeOf(x))
		}
	}
	excluded = normal(excluded)
	blocks := slices.Concat(s.blocks, s.obtainable(), more)
	for _, b := range blocks {
		set = append(set, rangeOf(b))
	}
	set = subtract(normal(set), excluded)
	total = count(set)
	special := map[netip.Addr]bool{}
	for _, b := range blocks {
		own := []netip.Addr{b.Addr(), spec.Last(b), gateway(s.net, b), s.net.Router(b), s.net.DNSAddress}
		for _, x := range append(own, s.net.Relays...) {
			if b.Contains(x) && never(s.net, x, b) != "" && !covers(excluded, netipx.IPRangeFrom(x, x)) {
				special[x] = true
			}
		}
	}
	total -= uint64(len(special))
	free = total
	for _, x := range s.recorded() {
		if !special[x] && covers(set, netipx.IPRangeFrom(x, x)) && s.why(x, s.net.Prefix, true) != "" {
			free--
		}
	}
	return free, total, nil
}

// maxCounted bounds how many blocks that are not open Free counts: that many are plenty.
const maxCounted = 1024

// obtainable returns blocks that nobody has opened, and whose owner is this node or can be asked for them.
func (s *pool) obtainable() (blocks []netip.Prefix) {
	if s.net.Local() {
		return nil
	}
	ring, bits := Resolve(s.sn, s.net.Name, s.req.RingID), BlockBits(*s.net)
	spare := ring.spareOf(NetworkSpec(*s.net), closed(s.sn, ring, s.self))
	for _, id := range ring.Owners() {
		if id != s.self && !s.sn.Live()[id].State.Living() {
			continue
		}
		for _, piece := range spare(id) {
			for a := piece.Addr(); piece.Contains(a); a = spec.Last(blocks[len(blocks)-1]).Next() {
				if blocks = append(blocks, netip.PrefixFrom(a, bits)); len(blocks) == maxCounted {
					return blocks
				}
			}
		}
	}
	return blocks
}

// recorded returns the addresses of the network that some record names, each once.
func (s *pool) recorded() []netip.Addr {
	list := slices.AppendSeq(slices.Collect(maps.Keys(s.fresh)), maps.Keys(s.announced.byAddr))
	list = slices.AppendSeq(append(list, s.unmanaged.addrs(s.net)...), maps.Keys(s.kept))
	if s.t != nil {
		list = slices.AppendSeq(slices.AppendSeq(list, maps.Keys(s.t.own)), maps.Keys(s.t.others))
		list = slices.AppendSeq(slices.AppendSeq(list, maps.Keys(s.t.leases)), maps.Keys(s.t.reservations))
	}
	slices.SortFunc(list, netip.Addr.Compare)
	return slices.Compact(list)
}
