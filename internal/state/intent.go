package state

import "slices"

// A command must count although it changes nothing on this node, because another node may have changed the record in
// the meantime. So the records of an Op with Intent always get a new version. Those of one Object get the same one,
// and two concurrent writes are therefore in the same order for all of them.

// Whole returns the Op by which a write counts for all of an Object. Its records without an Op are written again as
// they are, and parts that other nodes added earlier are superseded.
func Whole(o Object) Op {
	return Op{Class: Cluster, Kind: kindReplaced, Key: string(o), Delete: true, Intent: true}
}

// putIntents gives versions to the records of the ops with Intent, and stores them.
func (b *batch) putIntents(recs []*Record) {
	if len(recs) == 0 {
		return
	}
	at := b.s.clock.Next()
	var order []Object
	groups := map[Object][]*Record{}
	for _, r := range recs {
		o := r.ID.Object()
		if o == "" {
			b.putIntent(r, b.after(at, r.ID))
			continue
		}
		if groups[o] == nil {
			order = append(order, o)
		}
		groups[o] = append(groups[o], r)
	}
	for _, o := range order {
		b.putObject(o, groups[o], at)
	}
}

// putObject stores the records of one Object with one version, which is at or later.
func (b *batch) putObject(o Object, recs []*Record, at HLC) {
	now, notice := recs[0].Time, o.id(kindReplaced)
	isNotice := func(r *Record) bool { return r.ID == notice }
	whole := slices.ContainsFunc(recs, isNotice)
	renew := func(list ...*Record) { // in front, so that a record of an op takes its place
		var again []*Record
		for _, r := range list {
			if !r.Deleted {
				again = append(again, &Record{ID: r.ID, Time: now, Value: r.Value, val: r.val})
			}
		}
		recs = append(again, recs...)
	}
	if whole {
		renew(b.next.tables.object(o)...)
	}
	if applied := b.get(o.id(KindApplied)); applied != nil && b.staysApplied(o, applied, recs) {
		renew(applied)
	}
	recs = dedupe(slices.DeleteFunc(recs, isNotice), func(r **Record) ID { return (*r).ID })
	at = b.after(at, notice)
	for _, r := range recs {
		at = b.after(at, r.ID)
	}
	for _, r := range recs {
		b.putIntent(r, at)
	}
	if whole && (o.kind() == KindService || o.kind() == KindName) {
		b.put(&Record{ID: notice, Version: Version{HLC: at, Node: b.s.self}, Time: now, Deleted: true,
			Value: newReplaced(at, b.next.tables.object(o))})
	}
}

// staysApplied reports whether records only repeat the declaration of an Object that belongs to a file. Their new
// version alone must not take it from that file.
func (b *batch) staysApplied(o Object, applied *Record, recs []*Record) bool {
	declares := func(r *Record) bool { return r.ID.Kind == o.kind() }
	return slices.ContainsFunc(recs, declares) &&
		!slices.ContainsFunc(recs, func(r *Record) bool { return declares(r) && !b.unchanged(Op{}, r) }) &&
		!slices.ContainsFunc(b.next.tables.object(o), func(r *Record) bool {
			return declares(r) && !r.Deleted && r.Version.HLC > applied.Version.HLC
		})
}

// after returns at, or a later reading if a record has one from a clock beyond MaxSkew, which ours does not follow. A
// write that succeeds here must win on every node.
func (b *batch) after(at HLC, id ID) HLC {
	if old := b.get(id); old != nil {
		return max(at, old.Version.HLC+1)
	}
	return at
}

func (b *batch) putIntent(r *Record, at HLC) {
	old := b.get(r.ID)
	r.Version, r.Base, r.Lineage = Version{HLC: at, Node: b.s.self}, baseOf(old), lineageAfter(old)
	b.settled(r)
	b.put(r)
}
