package state

import (
	"slices"
	"time"
)

// The horizon never passes the extent of a member. A node whose extent and node record are both far behind the horizon
// has therefore left or was forgotten: it is expired. Every replica drops and refuses its records by that rule, so a
// former member leaves nothing behind, and an old backup cannot bring it back. If the node itself returns, it catches
// up, signs a new extent, and counts again.

const (
	// expiry is how far behind the horizon a former member's records are kept.
	expiry = 24 * time.Hour
	// forgottenAge is how far behind the horizon a Forgotten record is kept.
	forgottenAge = 30 * 24 * time.Hour
)

// Expired reports whether the records that are held of a node show it as expired.
func (sn *Snapshot) Expired(id NodeID) bool {
	return sn.expired(sn.tables.get(SelfID(id)), sn.tables.get(syncedID(id)))
}

func (sn *Snapshot) expired(node, synced *Record) bool {
	horizon := sn.Horizon().Before
	if node == nil || horizon == 0 {
		return false
	}
	limit := horizon.Time().Add(-expiry)
	s, ok := valueOf[Synced](synced)
	return node.Time < limit.Unix() && (!ok || s.Through < HLCAt(limit))
}

// refusesOwner reports whether a whole set would bring an expired node back.
func (sn *Snapshot) refusesOwner(d *Delta) bool {
	if d.Owner == sn.self || sn.entry(d.Owner) != nil {
		return false
	}
	var node, synced *Record
	for i := range d.Records {
		switch r := &d.Records[i]; r.ID {
		case SelfID(d.Owner):
			node = r
		case syncedID(d.Owner):
			synced = r
		}
	}
	return sn.expired(node, synced)
}

// dropExpired removes the records and the heads of expired nodes.
func (b *batch) dropExpired() {
	for _, e := range slices.Collect(b.next.heads.all()) {
		id := e.head.Owner
		if id == b.s.self || !b.next.Expired(id) {
			continue
		}
		for _, r := range slices.Collect(b.next.tables.history(id, Mark{})) {
			t := gone(r) // for the feeds and the views
			b.put(t)
			b.forget(t)
		}
		b.next.heads.remove(e)
		delete(b.heads, id)
		b.saves = append(b.saves, Head{Owner: id})
	}
}

// Renew returns the op that signs a new extent if the horizon has passed this node's last one, or the node is expired.
// Until then, joining nodes refuse the horizon, and peers refuse an expired node's records.
func (sn *Snapshot) Renew() []Op {
	through, signed := sn.signedExtent(sn.self)
	passed := signed && through < min(sn.Horizon().Before, sn.Horizon().Extent)
	if !passed && !sn.Expired(sn.self) {
		return nil
	}
	return []Op{Put(Owner, KindSynced, "self", Synced{Through: sn.Horizon().Extent})}
}

// ExpireForgotten returns the ops that mark the Forgotten records of expired nodes, and delete them once the mark is
// far behind the horizon. Until then a member may still hold the node's records, which must not count again. A node
// without peers keeps them, since they show that it has nobody to wait for at a start.
func (sn *Snapshot) ExpireForgotten() (ops []Op) {
	if members, _ := sn.Members(); len(members) < 2 {
		return nil
	}
	limit := HLCAt(sn.Horizon().Before.Time().Add(-forgottenAge))
	for r, f := range allOf[Forgotten](sn) {
		next := *f
		next.Expired = sn.entry(NodeID(r.ID.Key)) == nil
		if next != *f {
			ops = append(ops, Put(Cluster, KindForgotten, r.ID.Key, next))
		} else if f.Expired && r.Version.HLC < limit {
			ops = append(ops, Del(Cluster, KindForgotten, r.ID.Key))
		}
	}
	return ops
}

// Size returns the number of nodes in the liveness table, without former members.
func (sn *Snapshot) Size() (n int) {
	gone := sn.Gone()
	for id, l := range sn.live {
		if l.State != Left && !gone.Node(id) {
			n++
		}
	}
	return n
}
