package leases

import (
	"net/netip"
	"slices"

	"nodenet/dhcp"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
)

// room returns what is left of a network's addresses for new machines. Nil: not known.
func (p *Pool) room(network string) *dhcp.Room {
	sn := p.Store.Snapshot()
	nw, ok := p.Network(sn, network)
	if !ok {
		return nil
	}
	var room dhcp.Room
	var shared []netip.Prefix // the blocks of the LAN's other living servers
	v, ring := sn.View(), ipam.Resolve(sn, network, p.RingID())
	for i := range v.Nodes {
		n := &v.Nodes[i]
		serves := nw.OnLAN() && n.ServesDHCP(network)
		if n.Self || nw.Local() || !serves && (ring == nil || len(ring.Owned(n.ID)) == 0) {
			continue
		}
		room.Divided = true
		if !n.State.Living() {
			room.Missing = append(room.Missing, n.Name)
			continue
		}
		for _, b := range n.Blocks {
			if serves && b.Network == network && nw.Prefix.Contains(b.Prefix.Addr()) {
				shared = append(shared, b.Prefix)
			}
		}
	}
	for rec, n := range state.All[spec.Network](sn) {
		if peer := v.NodeByID(rec.ID.Owner); peer != nil && n.Name == network && narrower(n, nw) {
			room.Narrower = append(room.Narrower, peer.Name)
		}
	}
	if ring != nil {
		room.Resting = slices.ContainsFunc(ring.Parts, func(part ipam.Part) bool { return part.Until > p.Now().Unix() })
	}
	slices.Sort(room.Missing)
	slices.Sort(room.Narrower)
	part := func(more ...netip.Prefix) (float64, error) {
		free, total, err := p.Alloc.Free(sn, p.Self, ipam.Request{Network: *nw, RingID: p.RingID(), Now: p.Now()}, more...)
		return float64(free) / float64(max(total, 1)), err
	}
	var err error
	room.Own, err = part()
	if room.All = room.Own; err == nil && len(shared) > 0 {
		room.All, err = part(shared...)
	}
	if err != nil {
		return nil
	}
	return &room
}

// narrower reports whether the `range` of a leaves out addresses of b's.
func narrower(a, b *spec.Network) bool {
	return a.First.IsValid() && (!b.First.IsValid() || b.First.Less(a.First) || a.Last.Less(b.Last))
}
