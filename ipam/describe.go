package ipam

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"go4.org/netipx"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Describe returns a ring with what is done in it. net is the ring's network, nil for
// VIPs and node ports. Of a ring that is of use in part only (node ports), the rest is
// left out.
func Describe(sn *state.Snapshot, ringID string, s Spec, net *spec.Network, now time.Time) api.Ring {
	out := api.Ring{Name: s.Ring, Prefix: s.Prefix, Block: s.Block, Parts: []api.RingPart{}}
	if s.Ring == state.RingNodePorts {
		out.Ports = spec.PortRange{First: AddrPort(s.First), Last: AddrPort(s.Last)}
	}
	ring := Resolve(sn, s.Ring, ringID)
	if ring == nil {
		out.Missing = true
		return out
	}
	out.Foreign = ring.Foreign
	bits := s.unit()
	used, blocks := addrsInUse(sn, s.Ring, "", now), blocksOf(sn, s.Ring)
	var lan *Census // its blocks are too small to tell anything, so the parts count the whole pool
	if net != nil && net.OnLAN() {
		lan = new(Allocator).Census(sn, ringID, *net, now)
	}
	var all float64
	for _, p := range ring.Parts {
		in := []netipx.IPRange{partRange(p)}
		if s.First.IsValid() && s.Last.IsValid() {
			if in = intersect(in, []netipx.IPRange{netipx.IPRangeFrom(s.First, s.Last)}); len(in) == 0 {
				continue
			}
			p.From, p.To = in[0].From(), in[0].To()
		}
		part := describePart(sn, s.Ring, p, now)
		part.Used = within(used, in[0])
		for _, q := range prefixes(in) {
			part.Units = satAdd(part.Units, max(1, units(q, bits)))
		}
		if net == nil {
			part.Total = size(in[0]) - within(s.never(), in[0])
		}
		for _, b := range blocks {
			if p.From.Compare(b.Addr()) <= 0 && p.To.Compare(b.Addr()) >= 0 {
				part.Blocks = append(part.Blocks, b)
				if net != nil {
					part.Total = satAdd(part.Total, allocatable(net, b))
				}
			}
		}
		if len(part.Blocks) == 0 && len(intersect(in, s.useful())) == 0 {
			continue // a range that the network had before
		}
		if lan != nil {
			counts := lan.countInPool(in[0])
			part.Used, part.Total = counts.Used, counts.Size
		}
		all += float64(part.Units)
		out.Parts = append(out.Parts, part)
	}
	for i := range out.Parts {
		out.Parts[i].Share = float64(out.Parts[i].Units) / all
	}
	return out
}

func describePart(sn *state.Snapshot, ring string, p Part, now time.Time) api.RingPart {
	out := api.RingPart{
		From: p.From, To: p.To, Text: RangeText(ring, p.From, p.To), Generation: p.Gen,
		Owner: nodeName(sn, p.Owner), OwnerID: string(p.Owner), State: nodeState(sn, p.Owner),
	}
	if p.Until == state.Unconfirmed {
		out.Unconfirmed = true
	} else if p.Until > now.Unix() {
		out.Quarantine = spec.Time(p.Until)
	}
	for _, id := range p.Contested {
		out.Contested = append(out.Contested, nodeName(sn, id))
	}
	return out
}

// nodeState is the state of a node, also of one that no longer counts.
func nodeState(sn *state.Snapshot, id state.NodeID) string {
	if nv := sn.View().NodeByID(id); nv != nil {
		return nv.State.String()
	}
	if sn.Gone().Node(id) {
		return "forgotten"
	}
	if sn.HasLeft(id) {
		return "left"
	}
	return "unknown"
}

// RangeText writes a run of addresses of a ring, both ends included, as a prefix where
// it is one. Those of the node-port ring are ports.
func RangeText(ring string, from, to netip.Addr) string {
	switch {
	case ring != state.RingNodePorts:
		return rangeText(netipx.IPRangeFrom(from, to))
	case from == to:
		return fmt.Sprint(AddrPort(from))
	}
	return fmt.Sprintf("%d-%d", AddrPort(from), AddrPort(to))
}

// InUse counts the addresses in the blocks that a node has opened on a network: those
// in use, and all that workloads can have.
func InUse(sn *state.Snapshot, node state.NodeID, ringID string, n spec.Network,
	now time.Time) (used, total uint64, err error) {
	if !n.Prefix.IsValid() {
		return 0, 0, nil // the bridge has no addresses to give
	}
	n.Sets = n.Sets[:min(1, len(n.Sets))] // a workload has an address of each
	s, err := new(Allocator).pool(sn, node, Request{Network: n, RingID: ringID, Now: now})
	if err != nil {
		return 0, 0, err
	}
	by := state.NodeID("")
	if n.Local() {
		by = node // the others use the same addresses for themselves
	}
	addrs := addrsInUse(sn, n.Name, by, now)
	for _, b := range s.blocks {
		used += within(addrs, rangeOf(b))
		total = satAdd(total, allocatable(&n, b))
	}
	return used, max(used, total), nil // a reservation may be outside of `range`
}

// allocatable returns how many addresses of a block the network's settings let workloads have.
func allocatable(n *spec.Network, b netip.Prefix) uint64 {
	var withheld []netipx.IPRange
	for _, p := range slices.Concat(n.Exclude, n.Withheld()) {
		withheld = append(withheld, rangeOf(p))
	}
	for _, a := range slices.Concat(notForHosts(n, b), n.Relays, []netip.Addr{n.DNSAddress}) {
		if b.Contains(a) {
			withheld = append(withheld, netipx.IPRangeFrom(a, a))
		}
	}
	return count(subtract([]netipx.IPRange{rangeOf(b)}, normal(withheld)))
}

// never returns the addresses of a ring without blocks that nobody can have.
func (s Spec) never() []netip.Addr {
	var out []netip.Addr
	if s.Ring == state.RingServices {
		out = append(out, s.Prefix.Masked().Addr())
		if s.Prefix.Addr().Is4() {
			out = append(out, spec.Last(s.Prefix))
		}
		out = append(out, s.Reserved...)
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return slices.Compact(out)
}

// addrsInUse returns the addresses of a ring that are in use at a time, sorted: on a
// network those that one node has given out, or with an empty ID all of them.
func addrsInUse(sn *state.Snapshot, ring string, by state.NodeID, now time.Time) []netip.Addr {
	var out []netip.Addr
	if ring == state.RingServices || ring == state.RingNodePorts {
		return slices.SortedFunc(maps.Keys(holders(sn, ring)), netip.Addr.Compare)
	}
	gone := sn.Gone()
	for rec, ep := range state.All[state.Endpoint](sn) {
		if ep.Network == ring && (by == "" || rec.ID.Owner == by) && !gone.Record(&rec) {
			out = append(out, ep.Addrs...)
		}
	}
	for _, l := range state.All[state.LeaseValue](sn) {
		if l.Network == ring && (by == "" || l.Server == by) && l.Addr.IsValid() && !l.Ended && l.Expires > now.Unix() {
			out = append(out, l.Addr)
		}
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return slices.Compact(out)
}

// blocksOf returns the opened blocks of a network, in address order, with those of
// networks that had its range before.
func blocksOf(sn *state.Snapshot, network string) []netip.Prefix {
	gone := sn.Gone()
	var out []netip.Prefix
	for rec, b := range state.All[state.Block](sn) {
		if (b.Network == network || b.Former()) && b.Prefix.IsValid() && !gone.Record(&rec) {
			out = append(out, b.Prefix.Masked())
		}
	}
	slices.SortFunc(out, netip.Prefix.Compare)
	return slices.Compact(out)
}

// within counts the addresses of a sorted list that lie in a range.
func within(addrs []netip.Addr, s netipx.IPRange) uint64 {
	from, _ := slices.BinarySearchFunc(addrs, s.From(), netip.Addr.Compare)
	to, found := slices.BinarySearchFunc(addrs, s.To(), netip.Addr.Compare)
	if found {
		to++
	}
	return uint64(max(0, to-from))
}
