package ipam

import (
	"crypto/sha256"
	"fmt"
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/spec"
)

// Forget returns the ops by which self takes over all that another node owns,
// the right to make rings included, and once more what it took over earlier and
// has not confirmed (that alone, if node is ""). It is safe only when that owner
// does not run, and after a majority has agreed (see Claim): both is for the
// caller to see to. Nothing of it can be used before Confirm.
//
// ErrClaim: self has not claimed, or another node has since.
//
// ErrGiveWay: self was forgotten before and has not yielded yet. If it took its
// space back now, its old blocks there would count on some nodes and not on
// others, until all records had arrived.
func Forget(sn *state.Snapshot, self state.NodeID, ringID string, node state.NodeID) ([]state.Op, error) {
	if len(GiveWay(sn, self, ringID)) > 0 {
		return nil, ErrGiveWay
	}
	k := roundsOf(sn, self, ringID)
	if !k.valid() || k.node != node {
		return nil, ErrClaim
	}
	var ops []state.Op
	take := func(ring string, from state.NodeID, ps []netip.Prefix) {
		for _, p := range ps {
			r := state.Range{Ring: ring, RingID: ringID, Prefix: p, Owner: self, From: from, Until: state.Unconfirmed}
			ops = append(ops, rangeOp(r, k.mine))
		}
	}
	for _, rec := range Unconfirmed(sn, self, ringID) {
		if r := rec.Val().(*state.Range); r.From != "" {
			take(r.Ring, r.From, pending(Resolve(sn, r.Ring, ringID), self, &rec))
		}
	}
	for _, name := range append(spaces(sn, ringID), seats...) {
		if ring := Resolve(sn, name, ringID); ring != nil && node != "" {
			take(name, node, ring.Owned(node))
		}
	}
	return ops, nil
}

// RingSum is a hash of all that is known of the rings and of forgotten nodes:
// equal on nodes that know the same.
func RingSum(sn *state.Snapshot, ringID string) []byte {
	h := sha256.New()
	add := func(rec *state.Record) {
		fmt.Fprintf(h, "%s %s %d %d %s\n", rec.ID.Kind, rec.ID.Key, rec.Version.Gen, rec.Version.HLC, rec.Version.Node)
	}
	for rec, r := range state.All[state.Range](sn) {
		if r.RingID == ringID {
			add(&rec)
		}
	}
	for rec := range state.All[state.Forgotten](sn) {
		add(&rec)
	}
	return h.Sum(nil)
}

// GiveWay returns the ops by which self yields to rings that changed without it:
// a part of them was taken over while self was away, or was claimed twice. It
// closes blocks that are no longer its own and marks the endpoints in them as
// not ready, so that they are drained; VIPs and node ports that it had given
// out and that another service has by now, it gives up. After self was
// forgotten it also rewrites the records that stay, which do not count otherwise.
// No ops: there is nothing to yield.
//
// If another node has claimed self's space but self still owns it, the ops write
// its ranges again, so that a takeover which becomes known later does not count.
//
// Space that was given away in good order never matters here: nothing of
// one's own is in it.
func GiveWay(sn *state.Snapshot, self state.NodeID, ringID string) []state.Op {
	w := &yield{sn: sn, self: self, ringID: ringID}
	if Resolve(sn, ringClaims, ringID) != nil {
		w.against = roundsOf(sn, self, ringID).against
	}
	if f, ok := state.Lookup[state.Forgotten](sn, state.ID{Class: state.Cluster, Kind: state.KindForgotten,
		Key: string(self)}); ok {
		w.epoch = f.Epoch
	}
	own := state.SelfID(self)
	rec, ok := sn.Get(own)
	forgotten := ok && !rec.Deleted && w.epoch != 0 && rec.Version.Epoch <= w.epoch
	if node, ok := state.Lookup[state.Node](sn, own); ok && forgotten {
		w.ops = append(w.ops, rewrite(state.KindNode, "self", *node))
	}
	w.renew(forgotten)
	if w.epoch == 0 && !w.disturbed() {
		return w.ops
	}
	w.blocks()
	w.endpoints()
	w.services()
	return w.ops
}

type yield struct {
	sn      *state.Snapshot
	self    state.NodeID
	ringID  string
	epoch   uint64 // what was written up to then does not count for others
	against uint64 // see rounds
	ops     []state.Op
}

func (w *yield) ring(name string) *Ring { return Resolve(w.sn, name, w.ringID) }

// disturbed is the cheap question first: did anything of this kind happen at all?
func (w *yield) disturbed() bool {
	return slices.ContainsFunc(spaces(w.sn, w.ringID), func(name string) bool { return w.ring(name).disturbed })
}

// lost reports that a prefix was ours and is another's without our consent.
func (w *yield) lost(ring *Ring, p netip.Prefix, old bool) bool {
	if ring == nil || ring.Owns(w.self, p) {
		return false
	}
	return old || ring.unwilling(w.self, p)
}

// unwilling reports that a node which does not own a prefix has not given it
// away: it was taken from it, or from whom it had it.
func (r *Ring) unwilling(node state.NodeID, p netip.Prefix) bool {
	return r.takenOver(p) || r.disputes(node, p)
}

// disputes reports that a node claims some of a prefix and lost to another
// claim of the same generation.
func (r *Ring) disputes(node state.NodeID, p netip.Prefix) bool {
	s := rangeOf(p)
	return slices.ContainsFunc(r.Parts, func(q Part) bool {
		return s.Overlaps(partRange(q)) && slices.Contains(q.Contested, node)
	})
}

// rewrite is an Op that writes a record again also when its value is the same.
func rewrite(k state.Kind, key string, v any) state.Op {
	op := state.Put(state.Owner, k, key, v)
	op.Gen = 1
	return op
}

func (w *yield) blocks() {
	for rec, b := range state.ClaimsOf[state.Block](w.sn, w.self) {
		if rec.Invalid() != nil {
			continue
		}
		old := rec.Version.Epoch <= w.epoch
		switch {
		case w.lost(w.ring(b.Network), b.Prefix.Masked(), old):
			w.ops = append(w.ops, state.Del(state.Owner, state.KindBlock, rec.ID.Key))
		case old:
			next := *b
			if ring := w.ring(b.Network); ring != nil {
				next.Gen = w.above(ring, b.Prefix) // as renew has made it
			}
			w.ops = append(w.ops, rewrite(state.KindBlock, rec.ID.Key, next))
		}
	}
}

func (w *yield) endpoints() {
	local := map[string]bool{}
	for n := range state.Of[spec.Network](w.sn, w.self) {
		if n.Local() {
			local[n.Name] = true
		}
	}
	for rec, ep := range state.ClaimsOf[state.Endpoint](w.sn, w.self) {
		if rec.Invalid() != nil {
			continue
		}
		old, next := rec.Version.Epoch <= w.epoch, *ep
		for _, a := range ep.Addrs {
			ring := w.ring(ep.Network)
			if local[ep.Network] || ep.Leases() || !w.lost(ring, netip.PrefixFrom(a, a.BitLen()), old) {
				continue
			}
			owner, ok := ring.Part(a)
			if !ok || isStaticOf(w.sn, ep.Network, a, w.self) {
				continue
			}
			next.Ready = false
			next.Why = fmt.Sprintf("its address %s belongs to %s now: attach it again", a, nodeName(w.sn, owner.Owner))
			break
		}
		if old || next.Ready != ep.Ready || next.Why != ep.Why {
			w.ops = append(w.ops, rewrite(state.KindEndpoint, rec.ID.Key, next))
		}
	}
}

// services gives up what self had allocated and another service has as well.
func (w *yield) services() {
	shared := func(ring string, a netip.Addr) bool {
		return len(holdersOf(w.sn, ring, a)) > 1 && w.lost(w.ring(ring), netip.PrefixFrom(a, a.BitLen()), false)
	}
	for rec, v := range state.All[state.VIP](w.sn) {
		if rec.Version.Node != w.self {
			continue
		}
		twice := shared(state.RingServices, v.Addr)
		for _, p := range v.NodePorts {
			twice = twice || shared(state.RingNodePorts, PortAddr(p))
		}
		if twice {
			w.ops = append(w.ops, state.Del(state.Cluster, state.KindVIP, rec.ID.Key))
		}
	}
}

// Orphans finds endpoints whose addresses lie in ranges that were taken from their nodes
// without consent. It takes a forgotten node that comes back, or two sides that forgot
// one another. Blocks there are in the view's conflicts.
func Orphans(sn *state.Snapshot, ringID string) []state.Conflict {
	w := &yield{sn: sn, ringID: ringID}
	if !w.disturbed() {
		return nil
	}
	type place struct {
		network string
		addr    netip.Addr
	}
	gone := sn.Gone()
	at := map[place][]*state.Endpoint{}
	for rec, ep := range state.All[state.Endpoint](sn) {
		for _, a := range ep.Addrs {
			if !gone.Record(&rec) {
				at[place{ep.Network, a}] = append(at[place{ep.Network, a}], ep)
			}
		}
	}
	var out []state.Conflict
	for rec, ep := range state.All[state.Endpoint](sn) {
		ring, node := w.ring(ep.Network), rec.ID.Owner
		if ring == nil || gone.Record(&rec) || ep.Leases() {
			continue
		}
		for _, a := range ep.Addrs {
			owner := ring.Owner(a)
			if owner == "" || owner == node || !ring.unwilling(node, netip.PrefixFrom(a, a.BitLen())) ||
				isStaticOf(sn, ep.Network, a, node) {
				continue
			}
			c := state.Conflict{What: fmt.Sprintf("endpoint %s (%s)", ep.FullName(), a), Winner: nodeName(sn, owner),
				Loser: nodeName(sn, node)}
			for _, other := range at[place{ep.Network, a}] {
				if other != ep {
					c.Detail = "its address is also that of " + who(other) + "; "
				}
			}
			c.Detail += fmt.Sprintf("its node no longer owns the range of its address, and it is drained: on %s "+
				"run `nodectl detach --id %s` and attach it again", c.Loser, ep.ID)
			out = append(out, c)
		}
	}
	return out
}
