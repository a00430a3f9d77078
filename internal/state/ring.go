package state

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"nodenet/spec"
)

// KindRing: class Ring, key "<ring>/<prefix>/<ring ID>/<owner>", value Range.
const KindRing Kind = "ring"

// Range names the owner of a part of a ring. The record's key is
// "<ring>/<prefix>/<ring ID>/<owner>", so that a second claim never overwrites
// the first. Where ranges overlap, the one with the higher generation
// owns the addresses that both cover: a donation is one record, written by
// the giver, with a generation above all that it overlaps.
type Range struct {
	Ring   string       `cbor:"1,keyasint"` // a network's name, "services" or "nodeports"
	RingID string       `cbor:"2,keyasint"` // random; ranges of different rings never merge
	Prefix netip.Prefix `cbor:"3,keyasint"`
	Owner  NodeID       `cbor:"4,keyasint"`
	Donor  NodeID       `cbor:"5,keyasint,omitempty"`
	// From is the node that this was taken from without its consent, because
	// it was forgotten; empty: the owner before gave it away.
	From NodeID `cbor:"6,keyasint,omitempty"`
	// Until is when what was taken over may be used, in Unix seconds by the
	// clock of the owner; zero: at once.
	Until int64 `cbor:"7,keyasint,omitempty"`
}

// Validate implements value.
func (r *Range) Validate() error {
	if !r.Owner.Valid() {
		return fmt.Errorf("owner %q: not a node ID", r.Owner)
	}
	return checkPrefixes("prefix", r.Prefix)
}

func rangeChanged(d *derivation, _ edit) { d.dirty.ownership = true }

// Unconfirmed is the Range.Until of space that cannot be used yet, because a
// majority has yet to hold its takeover. It is later than any date.
const Unconfirmed = 1 << 40

// Names of the rings that are not networks. A node port p is the address
// 0.0.(p>>8).(p&255) of the ring RingNodePorts.
const (
	RingServices  = "services"
	RingNodePorts = "nodeports"
)

// RingPart is a run of addresses of a ring with one owner.
type RingPart struct {
	From, To netip.Addr // both included
	Owner    NodeID
	Gen      uint64
	// Contested lists other nodes that claim the same addresses with the same
	// generation, sorted. It is empty unless a takeover was forced twice.
	// Owner, the lowest node ID among the claimants, goes on; these must not
	// give out anything here.
	Contested []NodeID
	// Until is when a part that was taken over may be used, in Unix seconds;
	// zero: at once.
	Until int64
}

// RingClaim is the content of one Range record.
type RingClaim struct {
	Prefix netip.Prefix // masked
	Owner  NodeID
	Gen    uint64
	Until  int64 // see RingPart
}

// ResolveRing returns who owns what by the claims of one ring: of the claims
// over an address the one with the highest generation counts. The parts are
// disjoint and in address order. It sorts claims; its cost is O(n log n).
//
// It sweeps over them in preorder of nesting: aligned prefixes either nest or
// do not overlap, so the claims over an address are a path in a tree, and the
// walk keeps the strongest claim of the path down to here.
func ResolveRing(claims []RingClaim) []RingPart {
	slices.SortFunc(claims, func(a, b RingClaim) int {
		if d := a.Prefix.Addr().Compare(b.Prefix.Addr()); d != 0 {
			return d
		}
		if d := a.Prefix.Bits() - b.Prefix.Bits(); d != 0 {
			return d
		}
		return strings.Compare(string(a.Owner), string(b.Owner))
	})
	var parts []RingPart
	type level struct {
		end netip.Addr
		top RingPart // strongest claim so far; From, To unused
	}
	var path []level
	var at netip.Addr // next address to be written out; invalid: none
	emit := func(to netip.Addr) {
		if !at.IsValid() || len(path) == 0 || at.Compare(to) > 0 {
			return
		}
		p := path[len(path)-1].top
		p.From, p.To = at, to
		parts = appendPart(parts, p)
		at = to.Next()
	}
	for i := 0; i < len(claims); {
		p := claims[i].Prefix
		start, end := p.Addr(), spec.Last(p)
		for len(path) > 0 && path[len(path)-1].end.Compare(start) < 0 {
			emit(path[len(path)-1].end)
			path = path[:len(path)-1]
		}
		if len(path) > 0 && start.Compare(at) > 0 {
			emit(start.Prev())
		}
		var top RingPart
		if len(path) > 0 {
			top = path[len(path)-1].top
		}
		for ; i < len(claims) && claims[i].Prefix == p; i++ {
			top = stronger(top, claims[i])
		}
		path = append(path, level{end, top})
		at = start
	}
	for len(path) > 0 {
		emit(path[len(path)-1].end)
		path = path[:len(path)-1]
	}
	return parts
}

// stronger returns the outcome of one more claim to the same addresses.
func stronger(p RingPart, c RingClaim) RingPart {
	switch {
	case p.Owner == "" || c.Gen > p.Gen:
		return RingPart{Owner: c.Owner, Gen: c.Gen, Until: c.Until}
	case c.Gen < p.Gen || c.Owner == p.Owner || slices.Contains(p.Contested, c.Owner):
		return p
	}
	all := append(slices.Clone(p.Contested), p.Owner, c.Owner)
	slices.Sort(all)
	return RingPart{Owner: all[0], Gen: p.Gen, Contested: all[1:], Until: max(p.Until, c.Until)}
}

// appendPart joins a part to the one before where nothing tells them apart.
func appendPart(parts []RingPart, p RingPart) []RingPart {
	if n := len(parts); n > 0 {
		q := &parts[n-1]
		if q.Owner == p.Owner && q.Gen == p.Gen && q.Until == p.Until && q.To.Next() == p.From &&
			slices.Equal(q.Contested, p.Contested) {
			q.To = p.To
			return parts
		}
	}
	return append(parts, p)
}
