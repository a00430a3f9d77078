package ipam

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"nodenet/internal/state"
)

// An idle block is open only for machines whose leases have ended, and which may come back. A node that has no
// addresses left comes first: it asks the owners of such blocks when nobody has anything else to give.

// CloseIdle returns the op that closes an idle block of self, if it could not answer an Ask otherwise.
func (a *Allocator) CloseIdle(sn *state.Snapshot, self state.NodeID, q Ask, now time.Time) []state.Op {
	ring := Resolve(sn, q.Ring, q.RingID)
	if ring == nil || !q.Want.IsValid() &&
		(count(ring.owned(q.To)) > q.Owned || len(ring.spare(self, q.Spec, busy(sn, ring, q.To))) > 0) {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	idle := idleBlocks(sn, q.Ring)[self]
	for _, b := range slices.Backward(a.unused(sn, self, now, 0)) {
		if b.Network == q.Ring && slices.Contains(idle, b.Prefix) && (!q.Want.IsValid() || q.Want.Overlaps(b.Prefix)) {
			return []state.Op{closeOp(b)}
		}
	}
	return nil
}

// idleBlocks returns those of a network, by owner.
func idleBlocks(sn *state.Snapshot, network string) map[state.NodeID][]netip.Prefix {
	var ended []netip.Addr
	for _, l := range state.All[state.LeaseValue](sn) {
		if l.Network == network && l.Ended {
			ended = append(ended, l.Addr)
		}
	}
	if len(ended) == 0 {
		return nil
	}
	slices.SortFunc(ended, netip.Addr.Compare)
	used, idle := addrsInUse(sn, network, "", time.Time{}), map[state.NodeID][]netip.Prefix{}
	for rec, b := range state.All[state.Block](sn) {
		if in := rangeOf(b.Prefix); b.Network == network && within(ended, in) > 0 && within(used, in) == 0 {
			idle[rec.ID.Owner] = append(idle[rec.ID.Owner], b.Prefix)
		}
	}
	return idle
}

// closeWait bounds how long the news that a donor has closed a block may take. It travels apart from the donation.
const closeWait = 2 * time.Second

// awaitClosed waits while a donor still seems to have a block open in what it has given to self.
func awaitClosed(ctx context.Context, store *state.Store, self, donor state.NodeID, ringID, network string) {
	ctx, cancel := context.WithTimeout(ctx, closeWait)
	defer cancel()
	feed := store.Subscribe()
	defer feed.Close()
	for {
		feed.Take()
		sn := store.Snapshot()
		ring := Resolve(sn, network, ringID)
		if ring == nil || !slices.ContainsFunc(idleBlocks(sn, network)[donor], func(p netip.Prefix) bool {
			return ring.Owns(self, p)
		}) {
			return
		}
		select {
		case <-feed.C():
		case <-ctx.Done():
			return
		}
	}
}
