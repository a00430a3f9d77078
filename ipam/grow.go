package ipam

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"time"

	"go4.org/netipx"

	"nodenet/internal/state"
)

// askTimeout bounds how long one silent peer holds up a Grow.
const askTimeout = 5 * time.Second

// AskTimeout returns how long a donor may take. In a large cluster it may have many requests before this one.
func AskTimeout(sn *state.Snapshot) time.Duration {
	if sn.Size() > FewNodes {
		return 3 * askTimeout
	}
	return askTimeout
}

// Asker carries an Ask to another node and returns what its ServeAsk gave.
// Implementations must be safe for concurrent use.
type Asker interface {
	Ask(ctx context.Context, to state.NodeID, a Ask) ([]state.Record, error)
}

// ServeAsk is the donor's end: it donates in one durable transaction and
// returns every range of the ring, so that the other side's view is never
// older than ours.
// Having nothing to give is no error: the records say who owns what.
func ServeAsk(ctx context.Context, store *state.Store, self state.NodeID, ringID string,
	a Ask) ([]state.Record, error) {
	if a.RingID != ringID {
		return nil, fmt.Errorf("donate %s: asked for ring %s, ours is %s: the clusters were founded apart",
			title(a.Ring), a.RingID, ringID)
	}
	_, err := store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		return Donate(sn, self, ringID, a)
	})
	if err != nil && !errors.Is(err, ErrExhausted) && !errors.Is(err, ErrInUse) && !errors.Is(err, ErrNotOurs) {
		return nil, err
	}
	return RingRecords(store.Snapshot(), a.Ring, ringID), nil
}

// RingRecords returns the records of a ring that still count, as a donor sends them; "": of all rings.
func RingRecords(sn *state.Snapshot, ring, ringID string) []state.Record {
	var out []state.Record
	for rec, r := range state.All[state.Range](sn) {
		if ring != "" && r.Ring != ring || r.RingID != ringID {
			continue
		}
		c := claim{Prefix: r.Prefix, Gen: rec.Version.Gen}
		if r.Ring == ringClaims || !c.Superseded(Resolve(sn, r.Ring, ringID).Parts) {
			out = append(out, rec)
		}
	}
	return out
}

// Grow gets space for self: want where it is valid, or else anything. It asks
// the owner with the most to spare, those alive first, then the next, and
// returns when the records of a donation are durable here. When space is there
// already, or the ring is ours to make, it asks nobody.
//
// Errors: ErrExhausted with the share of each node, ErrNoRing, or the context's.
func Grow(ctx context.Context, store *state.Store, self state.NodeID, ringID string, spec Spec, want netip.Prefix,
	asker Asker) error {
	if want.IsValid() {
		want = want.Masked()
	}
	if err := makeRing(ctx, store, self, ringID, spec); err != nil {
		return err
	}
	asked := map[state.NodeID]error{}
	for {
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("grow %s: %w", title(spec.Ring), err)
		}
		sn := store.Snapshot()
		ring := Resolve(sn, spec.Ring, ringID)
		if ring != nil && satisfied(sn, ring, self, spec, want) {
			return nil
		}
		to, err := nextDonor(sn, ring, self, ringID, spec, want, asked)
		if err != nil {
			return err
		}
		a := Ask{Spec: spec, RingID: ringID, To: self, Want: want}
		if ring != nil {
			a.Owned = count(ring.owned(self))
		}
		if err = ask(ctx, store, asker, to, a); err == nil {
			awaitClosed(ctx, store, self, to, ringID, spec.Ring)
		}
		if sn := store.Snapshot(); err == nil && !want.IsValid() {
			if r := Resolve(sn, spec.Ring, ringID); r == nil || !satisfied(sn, r, self, spec, want) {
				// The donor's records may still show us as owner of what we have passed on.
				a.Owned = math.MaxUint64
				err = ask(ctx, store, asker, to, a)
			}
		}
		asked[to] = err
	}
}

// makeRing founds a ring that is missing when that falls to self.
func makeRing(ctx context.Context, store *state.Store, self state.NodeID, ringID string, spec Spec) error {
	if len(spec.creatable(store.Snapshot(), self, ringID)) == 0 {
		return nil
	}
	_, err := store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		return Bootstrap(sn, self, ringID, []Spec{spec}), nil
	})
	if err != nil {
		return fmt.Errorf("create the ring of %s: %w", title(spec.Ring), err)
	}
	return nil
}

// ask asks one node and stores what it answered.
func ask(ctx context.Context, store *state.Store, asker Asker, to state.NodeID, a Ask) error {
	ctx, cancel := context.WithTimeout(ctx, AskTimeout(store.Snapshot()))
	defer cancel()
	recs, err := asker.Ask(ctx, to, a)
	if err != nil {
		return err
	}
	for i := range recs {
		if recs[i].ID.Class != state.Ring || recs[i].ID.Kind != state.KindRing {
			return fmt.Errorf("response holds a record %s, which is no range", recs[i].ID)
		}
	}
	if _, err := store.Merge(recs, true); err != nil {
		return fmt.Errorf("store the response: %w", err)
	}
	return nil
}

// satisfied reports whether self has what Grow is to get.
func satisfied(sn *state.Snapshot, ring *Ring, self state.NodeID, spec Spec, want netip.Prefix) bool {
	if want.IsValid() {
		return ring.Owns(self, want)
	}
	return len(TakeOver(sn, ring, self, spec)) > 0
}

// Spare returns what node owns of a ring and could still open (of the rings
// of single addresses: give out). It gives away only what holds no address in
// use besides.
func TakeOver(sn *state.Snapshot, ring *Ring, node state.NodeID, spec Spec) []netip.Prefix {
	return ring.spare(node, spec, append(closed(sn, ring, node), spec.reserved()...))
}

func (s Spec) reserved() (out []netipx.IPRange) {
	for _, a := range s.Reserved {
		out = append(out, netipx.IPRangeFrom(a, a))
	}
	return out
}

// holding is what one node has of a ring, in units.
type holding struct {
	node         state.NodeID
	owned, spare uint64
}

// holdings returns what each owner has between spec.First and spec.Last.
func holdings(sn *state.Snapshot, ring *Ring, self state.NodeID, spec Spec) []holding {
	bits, spare := spec.unit(), ring.spareOf(spec, append(busy(sn, ring, self), spec.reserved()...))
	var out []holding
	for _, id := range ring.Owners() {
		h := holding{node: id}
		for _, p := range ring.spare(id, spec, nil) {
			h.owned = satAdd(h.owned, units(p, bits))
		}
		for _, p := range spare(id) {
			h.spare = satAdd(h.spare, units(p, bits))
		}
		out = append(out, h)
	}
	return out
}

// rank orders nodes by how likely they are to answer.
func rank(l state.Live) int {
	return slices.Index([]state.Liveness{state.Alive, state.Suspect, state.Unknown, state.Dead, state.Left}, l.State)
}

// nextDonor returns whom to ask next, or why there is nobody.
func nextDonor(sn *state.Snapshot, ring *Ring, self state.NodeID, ringID string, spec Spec, want netip.Prefix,
	asked map[state.NodeID]error) (state.NodeID, error) {
	if missing := spec.missing(ring); len(missing) > 0 {
		if to, err := nextCreator(sn, self, ringID, spec, missing, want, asked); to != "" || err != nil {
			return to, err
		}
	}
	if want.IsValid() {
		return wantDonor(sn, ring, self, spec, want, asked)
	}
	hs := slices.DeleteFunc(holdings(sn, ring, self, spec), func(h holding) bool { return h.node == self })
	live := sn.Live()
	if sn.Size() > FewNodes {
		scatter(hs, self)
	}
	slices.SortFunc(hs, func(a, b holding) int {
		return cmp.Or(
			cmp.Compare(rank(live[a.node]), rank(live[b.node])),
			cmp.Compare(b.spare, a.spare),
			cmp.Compare(a.node, b.node))
	})
	for _, h := range hs {
		if _, done := asked[h.node]; !done && h.spare > 0 {
			return h.node, nil
		}
	}
	idle := idleBlocks(sn, spec.Ring)
	for _, h := range hs {
		if _, done := asked[h.node]; !done && len(idle[h.node]) > 0 && live[h.node].State != state.Dead {
			return h.node, nil
		}
	}
	return "", exhausted(sn, ring, self, spec, asked)
}

// nextCreator returns which node to ask for addresses that nobody owns. Without one it fails, unless the owners of the
// rest can serve the request.
func nextCreator(sn *state.Snapshot, self state.NodeID, ringID string, spec Spec, missing []netipx.IPRange, want netip.Prefix,
	asked map[state.NodeID]error) (state.NodeID, error) {
	wanted := rangeOf(cmp.Or(want, spec.Prefix))
	needed := covers(missing, wanted)
	err := fmt.Errorf("grow %s: %w", title(spec.Ring), ErrNoRing)
	for _, id := range []state.NodeID{Founder(sn, ringID), Deputy(sn, ringID)} {
		if id == "" || id == self || len(intersect(spec.creatable(sn, id, ringID), []netipx.IPRange{wanted})) == 0 {
			continue
		}
		cause, done := asked[id]
		if l := sn.Live()[id]; !done && (needed || l.State != state.Dead && !l.Stalled) {
			return id, nil
		}
		err = fmt.Errorf("grow %s: %w for %s: only %[4]s can create it: start %[4]s, or, if it is gone for good, "+
			"type `nodectl node forget %[4]s` (%[5]v)", title(spec.Ring), ErrNoRing, wanted, nodeName(sn, id), cause)
		if !covers(missing, rangeOf(spec.Prefix)) {
			err = fmt.Errorf("%s is in the part of %s that %s allocates, and that node does not respond (%v): start it, or "+
				"choose another address: %w", wanted, title(spec.Ring), nodeName(sn, id), cause, ErrNoRing)
		}
	}
	if !needed {
		return "", nil
	}
	return "", err
}

// FewNodes is up to how many nodes all ask the owner with the most to spare.
const FewNodes = 9

// scatter scales each spare count at random. Nodes that start together would otherwise all ask one donor, which halves
// what it has for each, and soon has nothing. The factor is fixed for a pair of nodes, so one link serves all rings.
func scatter(hs []holding, self state.NodeID) {
	for i := range hs {
		if hs[i].spare > 0 {
			pair := rand.New(rand.NewPCG(uint64(crc32.ChecksumIEEE([]byte(self+hs[i].node))), 0))
			hs[i].spare = 1 + uint64(min(float64(hs[i].spare)*1024/pair.ExpFloat64(), 1<<62))
		}
	}
}

// wantDonor returns the owner of a wanted range. A range of several owners
// can be had from nobody: it would take all their consent at once.
func wantDonor(sn *state.Snapshot, ring *Ring, self state.NodeID, spec Spec, want netip.Prefix,
	asked map[state.NodeID]error) (state.NodeID, error) {
	var owners []state.NodeID
	for _, p := range ring.Parts {
		if rangeOf(want).Overlaps(partRange(p)) {
			owners = append(owners, p.Owner)
		}
	}
	slices.Sort(owners)
	owners = slices.Compact(owners)
	fail := func(why string, err error) error {
		return fmt.Errorf("grow %s by %s: %s: %w", title(spec.Ring), want, why, err)
	}
	switch len(owners) {
	case 0:
		return "", fail("outside of the range", ErrExhausted)
	case 1:
	default:
		names := make([]string, len(owners))
		for i, o := range owners {
			names[i] = nodeName(sn, o)
		}
		return "", fail("split between "+strings.Join(names, ", "), ErrExhausted)
	}
	o := owners[0]
	if o == self { // owned, but not all of it lies in the ring
		return "", fail("reaches out of the range", ErrExhausted)
	}
	err, done := asked[o]
	switch {
	case !done:
		return o, nil
	case err != nil:
		return "", fail(fmt.Sprintf("it is with %s (%s), which did not respond: %v", nodeName(sn, o), sn.Live()[o].State, err),
			ErrExhausted)
	}
	return "", fail(fmt.Sprintf("%s uses it or has opened or pinned it: choose another one, or free it there",
		nodeName(sn, o)), ErrExhausted)
}

// maxHolders bounds how many nodes an error lists one by one.
const maxHolders = 12

// exhausted lists the share of each node, in the words of status, and what frees space.
func exhausted(sn *state.Snapshot, ring *Ring, self state.NodeID, spec Spec, asked map[state.NodeID]error) error {
	noun := "blocks"
	switch spec.Ring {
	case state.RingServices:
		noun = "addresses"
	case state.RingNodePorts:
		noun = "ports"
	}
	live, gone := sn.Live(), sn.Gone()
	hs := holdings(sn, ring, self, spec)
	slices.SortFunc(hs, func(a, b holding) int {
		return cmp.Or(cmp.Compare(b.owned, a.owned), strings.Compare(nodeName(sn, a.node), nodeName(sn, b.node)))
	})
	var parts, dead []string
	for i, h := range hs {
		name := nodeName(sn, h.node)
		st := live[h.node].State
		if h.node != self && st == state.Dead && h.spare > 0 && !gone.Node(h.node) {
			dead = append(dead, name)
		}
		if i >= maxHolders {
			continue
		}
		s := fmt.Sprintf("%s %d of %d %s", name, h.owned-h.spare, h.owned, noun)
		if n := ring.restingUnits(h.node, spec.unit()); n > 0 {
			s += fmt.Sprintf(", %d of them in quarantine after a takeover", n)
		}
		if err := asked[h.node]; err != nil {
			s += fmt.Sprintf(" (%s: %v)", st, err)
		}
		parts = append(parts, s)
	}
	slices.Sort(parts)
	if more := len(hs) - maxHolders; more > 0 {
		parts = append(parts, fmt.Sprintf("and %d more nodes", more))
	}
	text := strings.Join(parts, ", ")
	slices.Sort(dead)
	for _, d := range dead[:min(len(dead), 3)] {
		text += fmt.Sprintf("; if %s is gone for good, `nodectl node forget %s` takes its part over", d, d)
	}
	return fmt.Errorf("%s: %w: %s", title(spec.Ring), ErrExhausted, text)
}
