package ipam

import (
	"context"
	"net/netip"
	"slices"

	"go4.org/netipx"

	"nodenet/internal/state"
	"nodenet/spec"
)

// Addresses that no ring has yet need one node that may create them. That is the founder, except for a share of each
// network of the cluster, which only the deputy creates. Either can thus start a network without the other, and even
// if both start the same one in a partition, no address gets two owners.

// A seat is a ring of one address, whose owner has a role. No network can have its name.
const (
	ringSeat   = "(rings)" // the founder's
	ringDeputy = "(deputy)"
)

var (
	seats      = []string{ringSeat, ringDeputy}
	seatPrefix = netip.MustParsePrefix("0.0.0.0/32")
)

// seatOf returns a seat; the zero value: it is not known.
func seatOf(sn *state.Snapshot, name, ringID string) Part {
	if r := Resolve(sn, name, ringID); r != nil {
		return r.Parts[0]
	}
	return Part{}
}

// holdsSeat reports whether a node may use a seat. One that it took over counts once that is confirmed.
func holdsSeat(sn *state.Snapshot, name string, node state.NodeID, ringID string) bool {
	seat := seatOf(sn, name, ringID)
	return seat.Owner == node && seat.Until != state.Unconfirmed
}

// Founder returns the node that may create new rings, or "". A ring of its own
// says so, because a part of another ring may be known here without its start.
func Founder(sn *state.Snapshot, ringID string) state.NodeID {
	return seatOf(sn, ringSeat, ringID).Owner
}

// Deputy returns the node that creates networks while the founder is down, or "".
func Deputy(sn *state.Snapshot, ringID string) state.NodeID {
	id := seatOf(sn, ringDeputy, ringID).Owner
	if id == "" || sn.HasLeft(id) {
		return ""
	}
	return id
}

// MayFound reports whether self may create new rings as the founder: it is that, or nobody is known to be.
func MayFound(sn *state.Snapshot, self state.NodeID, ringID string) bool {
	return Founder(sn, ringID) == "" || holdsSeat(sn, ringSeat, self, ringID)
}

// NeedsDeputy reports whether self is the founder and should call Appoint.
func NeedsDeputy(sn *state.Snapshot, self state.NodeID, ringID string) bool {
	if !holdsSeat(sn, ringSeat, self, ringID) {
		return false
	}
	return Deputy(sn, ringID) == "" || holdsSeat(sn, ringDeputy, self, ringID)
}

// Appoint makes another node the deputy, once that one holds all rings.
func Appoint(ctx context.Context, store *state.Store, self state.NodeID, ringID string, to state.NodeID,
	heir Heir) error {
	ranges := func(sn *state.Snapshot) []state.Record { return RingRecords(sn, "", ringID) }
	return tellAndWrite(ctx, store, to, heir, ranges, func(sn *state.Snapshot) ([]state.Op, error) {
		if !NeedsDeputy(sn, self, ringID) {
			return nil, nil
		}
		r := state.Range{Ring: ringDeputy, RingID: ringID, Prefix: seatPrefix, Owner: to, Donor: self}
		return []state.Op{rangeOp(r, max(seatOf(sn, ringSeat, ringID).Gen, seatOf(sn, ringDeputy, ringID).Gen+1))}, nil
	})
}

// deputyShare returns about half of the usable blocks of a network of the cluster. It is invalid if there is only
// one, and for other networks, whose definitions may differ between nodes.
func deputyShare(n *spec.Network) netip.Prefix {
	if !n.OfCluster() || !n.Prefix.IsValid() {
		return netip.Prefix{}
	}
	bits := BlockBits(*n)
	var excluded []netipx.IPRange
	for _, x := range slices.Concat(n.Exclude, n.Withheld()) {
		if x.IsValid() && x.Bits() <= bits {
			excluded = append(excluded, rangeOf(x))
		}
	}
	usable := prefixes(subtract([]netipx.IPRange{rangeOf(n.Prefix)}, normal(excluded)))
	if len(usable) == 0 || len(usable) == 1 && usable[0].Bits() == bits {
		return netip.Prefix{}
	}
	return half(usable, bits)[0]
}

// Bootstrap returns the ops that give self what nobody owns of each ring, as far as it may create that, and with the
// first of them the founder's seat. Only the node that starts a cluster may run it on a state without ranges; all
// others must have synced first. Local networks must be left out.
func Bootstrap(sn *state.Snapshot, self state.NodeID, ringID string, specs []Spec) []state.Op {
	// As high as the seats: above what a node whose seat was taken over may have created unnoticed.
	gen := max(1, seatOf(sn, ringSeat, ringID).Gen, seatOf(sn, ringDeputy, ringID).Gen)
	first := Founder(sn, ringID) == ""
	if first {
		specs = append([]Spec{{Ring: ringSeat, Prefix: seatPrefix}}, specs...)
	}
	var ops []state.Op
	for _, s := range specs {
		create := s.creatable(sn, self, ringID)
		if first {
			create = s.missing(Resolve(sn, s.Ring, ringID))
		}
		for _, p := range prefixes(create) {
			r := state.Range{Ring: s.Ring, RingID: ringID, Prefix: p, Owner: self}
			ops = append(ops, rangeOp(r, max(gen, sn.RetiredGen(s.Ring)+1)))
		}
	}
	return ops
}

// missing returns what of the prefix no node owns: all of it while there is no ring, and
// the new part after the range of a network has changed.
func (s Spec) missing(r *Ring) []netipx.IPRange {
	switch {
	case s.Ring == "" || !s.Prefix.IsValid():
		return nil
	case r == nil:
		return []netipx.IPRange{rangeOf(s.Prefix)}
	case s.Ring == state.RingServices || s.Ring == state.RingNodePorts:
		return nil
	}
	var known []netipx.IPRange
	for _, p := range r.Parts {
		known = append(known, partRange(p))
	}
	return subtract([]netipx.IPRange{rangeOf(s.Prefix)}, normal(known))
}

// creatable returns the missing addresses that a node may create.
func (s Spec) creatable(sn *state.Snapshot, node state.NodeID, ringID string) (out []netipx.IPRange) {
	missing := s.missing(Resolve(sn, s.Ring, ringID))
	if len(missing) == 0 || Founder(sn, ringID) == "" {
		return nil
	}
	var share []netipx.IPRange
	if s.Deputy.IsValid() && Deputy(sn, ringID) != "" {
		share = []netipx.IPRange{rangeOf(s.Deputy)}
		// Two sides of a partition may have given one range to two networks. Each then keeps to its part.
		for _, o := range state.All[state.ClusterNetwork](sn) {
			if o.Name != s.Ring && o.Prefix.Overlaps(s.Prefix) {
				return nil
			}
		}
	}
	if holdsSeat(sn, ringSeat, node, ringID) {
		out = subtract(missing, share)
	}
	if holdsSeat(sn, ringDeputy, node, ringID) {
		out = append(out, intersect(missing, share)...)
	}
	return normal(out)
}
