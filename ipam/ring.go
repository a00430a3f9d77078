package ipam

import (
	"maps"
	"net/netip"
	"slices"
	"sync"

	"go4.org/netipx"

	"nodenet/internal/state"
)

// Part is a run of addresses of a ring with one owner.
type Part = state.RingPart

// Ring is a ring at one snapshot: disjoint parts in address order. It is
// immutable and safe for concurrent use.
type Ring struct {
	Name  string
	Parts []Part
	// Foreign lists the IDs of other rings whose ranges have this ring's name,
	// sorted: two clusters were founded apart. Their ranges are ignored.
	Foreign []string

	ranges    []claim // of this ring ID, sorted by prefix
	byOwner   map[state.NodeID][]netipx.IPRange
	until     int64 // the latest end of a quarantine
	disturbed bool  // some of it was taken over or is contested
}

// claim is one Range record.
type claim = state.RingClaim

// Resolve returns the ring of that name and ID, or nil when the snapshot holds
// no range of it. It is computed once for each change of the ring records.
func Resolve(sn *state.Snapshot, ring, ringID string) *Ring {
	if get := ringsOf(sn)[ringKey{ring, ringID}]; get != nil {
		return get()
	}
	return nil
}

type ringKey struct{ ring, id string }

// rings are those of a snapshot. Each is resolved at its first use.
type rings map[ringKey]func() *Ring

func ringsOf(sn *state.Snapshot) rings {
	return state.Memo[state.Range](sn, func(sn *state.Snapshot) rings {
		claims, all := map[ringKey][]claim{}, rings{}
		for rec, r := range state.All[state.Range](sn) {
			k := ringKey{r.Ring, r.RingID}
			claims[k] = append(claims[k], claim{Prefix: r.Prefix, Owner: r.Owner, Gen: rec.Version.Gen, Until: r.Until})
		}
		ids := map[string][]string{}
		for k, list := range claims {
			ids[k.ring] = append(ids[k.ring], k.id)
			all[k] = sync.OnceValue(func() *Ring {
				r := resolve(list)
				r.Name = k.ring
				for _, id := range ids[k.ring] {
					if id != k.id {
						r.Foreign = append(r.Foreign, id)
					}
				}
				slices.Sort(r.Foreign)
				return r
			})
		}
		return all
	})
}

// resolve makes a ring of claims, by the rule of state.ResolveRing.
func resolve(claims []claim) *Ring {
	r := &Ring{Parts: state.ResolveRing(claims), ranges: claims, byOwner: map[state.NodeID][]netipx.IPRange{}}
	for _, p := range r.Parts {
		r.byOwner[p.Owner], r.until = append(r.byOwner[p.Owner], partRange(p)), max(r.until, p.Until)
	}
	r.disturbed = len(r.Contested()) > 0 || slices.ContainsFunc(claims, func(c claim) bool { return c.Gen >= round })
	return r
}

// Part returns the part that holds an address.
func (r *Ring) Part(a netip.Addr) (Part, bool) {
	i, found := slices.BinarySearchFunc(r.Parts, a, func(p Part, a netip.Addr) int { return p.From.Compare(a) })
	if !found {
		i--
	}
	if i < 0 || r.Parts[i].To.Compare(a) < 0 {
		return Part{}, false
	}
	return r.Parts[i], true
}

// Owner returns the owner of an address, or "" when the ring does not reach it.
func (r *Ring) Owner(a netip.Addr) state.NodeID {
	p, _ := r.Part(a)
	return p.Owner
}

// Owners returns every node that owns something, sorted.
func (r *Ring) Owners() []state.NodeID { return slices.Sorted(maps.Keys(r.byOwner)) }

// Owned returns what a node may give out, in the fewest aligned prefixes.
func (r *Ring) Owned(node state.NodeID) []netip.Prefix { return prefixes(r.owned(node)) }

// Owns reports whether a node owns all of a prefix.
func (r *Ring) Owns(node state.NodeID, p netip.Prefix) bool { return covers(r.owned(node), rangeOf(p)) }

// Contested returns the parts that more than one node claims.
func (r *Ring) Contested() []Part {
	var out []Part
	for _, p := range r.Parts {
		if len(p.Contested) > 0 {
			out = append(out, p)
		}
	}
	return out
}

// Share returns how many addresses a node owns of the useful part of a ring.
func (r *Ring) Share(node state.NodeID, s Spec) uint64 {
	return count(intersect(r.owned(node), s.useful()))
}

func (r *Ring) owned(node state.NodeID) []netipx.IPRange {
	return normal(slices.Clip(r.byOwner[node]))
}

// gen returns the highest generation of all ranges that overlap a prefix,
// those included that lost: a new record must stand above them all.
func (r *Ring) gen(p netip.Prefix) uint64 {
	var g uint64
	for _, c := range r.ranges {
		if c.Prefix.Overlaps(p) {
			g = max(g, c.Gen)
		}
	}
	return g
}
