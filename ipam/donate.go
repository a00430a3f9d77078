package ipam

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"go4.org/netipx"

	"nodenet/internal/state"
	"nodenet/spec"
)

// Ask is a request for space. It travels in an RPC.
type Ask struct {
	Spec          // with the prefix of the whole ring, which makes one that does not exist yet
	RingID string `cbor:"2,keyasint"`
	// To is who shall own the space. A server must set it to the node at the
	// other end of the connection, whatever the request says.
	To state.NodeID `cbor:"3,keyasint"`
	// Want is the range that is asked for; the zero value asks for half of
	// what the donor can spare.
	Want netip.Prefix `cbor:"6,keyasint,omitempty"`
	// Owned is how many addresses To knows that it owns. A donor that knows of
	// more gives nothing new: an earlier answer got lost, this one repeats it.
	Owned uint64 `cbor:"9,keyasint,omitempty"`
}

// maxGift bounds how many records one donation writes. Space in more pieces
// than that is given in several.
const maxGift = 32

// Donate returns the ops by which self, the owner, hands space to a.To: about half
// of what it can spare in aligned blocks, or exactly a.Want. It never gives a
// block that it opened, nor one that holds an address in use or that a third
// node's Nodefile pins. No ops and no error mean that a.To owns more than it
// knows; it needs the records, not more space.
//
// Errors: ErrExhausted, ErrInUse and ErrNotOurs (with a.Want), ErrNoRing.
func Donate(sn *state.Snapshot, self state.NodeID, ringID string, a Ask) ([]state.Op, error) {
	if !a.To.Valid() || a.To == self {
		return nil, fmt.Errorf("donate %s: %q is not another node", title(a.Ring), a.To)
	}
	if slices.Contains(seats, a.Ring) {
		return nil, fmt.Errorf("donate %s: only a node that leaves gives that away: %w", title(a.Ring), ErrInUse)
	}
	var ops []state.Op
	ring := Resolve(sn, a.Ring, ringID)
	if Founder(sn, ringID) != "" {
		ops = Bootstrap(sn, self, ringID, []Spec{a.Spec})
	}
	if len(ops) > 0 {
		var claims []claim
		if ring != nil {
			claims = slices.Clone(ring.ranges)
		}
		for _, op := range ops {
			claims = append(claims, claim{Prefix: op.Value.(state.Range).Prefix, Owner: self, Gen: op.Gen})
		}
		ring = resolve(claims)
		ring.Name = a.Ring
	}
	if ring == nil {
		return nil, fmt.Errorf("donate %s: %w", title(a.Ring), ErrNoRing)
	}
	give := func(p netip.Prefix) {
		r := state.Range{Ring: a.Ring, RingID: ringID, Prefix: p, Owner: a.To, Donor: self}
		ops = append(ops, rangeOp(r, ring.gen(p)+1))
	}
	if a.Want.IsValid() {
		want := a.Want.Masked()
		if ring.Owns(a.To, want) {
			return nil, nil
		}
		if err := donatable(sn, ring, self, a.To, want); err != nil {
			return nil, err
		}
		give(want)
		return ops, nil
	}
	if count(ring.owned(a.To)) > a.Owned {
		return nil, nil
	}
	if a.Prefix.Addr().BitLen() != ring.Parts[0].From.BitLen() {
		return nil, fmt.Errorf("donate %s: prefix %s is not of the ring: %w", title(a.Ring), a.Prefix, ErrNotOurs)
	}
	spare := ring.spare(self, a.Spec, busy(sn, ring, a.To))
	if len(spare) == 0 {
		return nil, fmt.Errorf("donate %s: %w", title(a.Ring), ErrExhausted)
	}
	for _, p := range half(spare, a.unit()) {
		give(p)
	}
	return ops, nil
}

// donatable reports why self cannot give all of want to another node.
func donatable(sn *state.Snapshot, ring *Ring, self, to state.NodeID, want netip.Prefix) error {
	if !ring.Owns(self, want) {
		for _, p := range ring.Parts {
			if p.Owner != self && rangeOf(want).Overlaps(partRange(p)) {
				return fmt.Errorf("donate %s of %s: range of %s: %w", want, title(ring.Name),
					nodeName(sn, p.Owner), ErrNotOurs)
			}
		}
		return fmt.Errorf("donate %s: outside of %s: %w", want, title(ring.Name), ErrNotOurs)
	}
	w := rangeOf(want)
	if until, ok := ring.resting(w, time.Now()); ok {
		return fmt.Errorf("donate %s of %s: %w", want, title(ring.Name), restError(until))
	}
	for _, b := range busy(sn, ring, to) {
		if b.Overlaps(w) {
			return fmt.Errorf("donate %s of %s: %s holds %s there: %w", want, title(ring.Name),
				nodeName(sn, self), rangeText(b), ErrInUse)
		}
	}
	return nil
}

func rangeText(s netipx.IPRange) string {
	if p := prefixes([]netipx.IPRange{s}); len(p) == 1 && !p[0].IsSingleIP() {
		return p[0].String()
	}
	if s.From() == s.To() {
		return s.From().String()
	}
	return s.String()
}

// half picks up to half of the units, rounded up, in as few pieces as it can: the largest first, from the top of the
// range. It stops a quarter short, since each further piece would be smaller and cost a record.
func half(spare []netip.Prefix, bits int) []netip.Prefix {
	var total uint64
	for _, p := range spare {
		total = satAdd(total, units(p, bits))
	}
	left := total - total/2
	pieces := slices.Clone(spare)
	var out []netip.Prefix
	for slack := left / 4; left > slack && len(pieces) > 0 && len(out) < maxGift; {
		slices.SortFunc(pieces, func(a, b netip.Prefix) int {
			return cmp.Or(cmp.Compare(a.Bits(), b.Bits()), b.Addr().Compare(a.Addr()))
		})
		p := pieces[0]
		pieces = pieces[1:]
		for units(p, bits) > left {
			var low netip.Prefix
			low, p = halves(p)
			pieces = append(pieces, low)
		}
		out = append(out, p)
		left -= units(p, bits)
	}
	return out
}

// spare returns what node owns of the useful part of a ring and could give away or
// open: pieces of one unit or more that touch nothing in taken.
func (r *Ring) spare(node state.NodeID, s Spec, taken []netipx.IPRange) []netip.Prefix {
	return r.spareOf(s, taken)(node)
}

// spareOf is spare for many nodes: it sorts taken once.
func (r *Ring) spareOf(s Spec, taken []netipx.IPRange) func(state.NodeID) []netip.Prefix {
	bits, wide := s.unit(), make([]netipx.IPRange, 0, len(taken))
	for _, t := range taken {
		if t.From().BitLen() < bits {
			continue // of the other family
		}
		wide = append(wide, netipx.IPRangeFrom(
			netip.PrefixFrom(t.From(), bits).Masked().Addr(),
			spec.Last(netip.PrefixFrom(t.To(), bits))))
	}
	wide = normal(wide)
	return func(node state.NodeID) []netip.Prefix {
		all := prefixes(subtract(intersect(r.owned(node), s.useful()), wide))
		return slices.DeleteFunc(all, func(p netip.Prefix) bool { return p.Bits() > bits })
	}
}

// busy returns what of a ring must stay where it is: what is closed, and
// addresses in use, also by leases that ran out. It is not sorted.
func busy(sn *state.Snapshot, r *Ring, to state.NodeID) []netipx.IPRange {
	out := closed(sn, r, to)
	if r.Name != state.RingServices && r.Name != state.RingNodePorts {
		for _, a := range addrsInUse(sn, r.Name, "", time.Time{}) {
			out = append(out, netipx.IPRangeFrom(a, a))
		}
		for _, s := range state.Claims[state.StaticAddr](sn) {
			if s.Network == r.Name {
				out = append(out, netipx.IPRangeFrom(s.Addr, s.Addr))
			}
		}
	}
	return out
}

// closed returns what of a ring node cannot open: of a network, the opened
// blocks, those excluded and those pinned by other nodes; of the rings of
// single addresses, what is in use; of both, what is in quarantine. It is not sorted.
func closed(sn *state.Snapshot, r *Ring, node state.NodeID) []netipx.IPRange {
	out := r.quarantine(time.Now())
	if r.Name == state.RingServices {
		// These two are never given out; see Picker.VIP.
		first, last := r.Parts[0].From, r.Parts[len(r.Parts)-1].To
		out = append(out, netipx.IPRangeFrom(first, first), netipx.IPRangeFrom(last, last))
	}
	if r.Name == state.RingNodePorts {
		for p := range published(sn, 0, 1<<16-1) {
			out = append(out, netipx.IPRangeFrom(PortAddr(p.HostPort), PortAddr(p.LastPort())))
		}
	}
	if r.Name == state.RingServices || r.Name == state.RingNodePorts {
		for a := range holders(sn, r.Name) {
			out = append(out, netipx.IPRangeFrom(a, a))
		}
		return out
	}
	for _, b := range blocksOf(sn, r.Name) {
		out = append(out, rangeOf(b))
	}
	gone := sn.Gone()
	for rec, n := range state.All[spec.Network](sn) {
		if n.Name != r.Name || gone.Node(rec.ID.Owner) {
			continue
		}
		if n.Pin.IsValid() && rec.ID.Owner != node {
			out = append(out, rangeOf(n.Pin))
		}
		if rec.ID.Owner == node && node == sn.Self() { // a donor leaves them to the node that asks for one
			out = append(out, keptBlocks(sn, n)...)
		}
		for _, x := range slices.Concat(n.Exclude, n.Withheld()) {
			// Smaller ones are left to the blocks that they lie in.
			if x.IsValid() && x.Bits() <= BlockBits(*n) {
				out = append(out, rangeOf(x))
			}
		}
	}
	return out
}
