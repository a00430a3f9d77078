package state

import (
	"context"
	"fmt"
	"maps"
	"runtime/debug"
	"slices"
)

// A record that validates may still be one that the derivation of the view
// cannot cope with, which is a fault of this program. One such record must not
// stop the node, now or at its next start. So the records with which the view
// cannot be made are searched for, left out, and from then on treated as
// invalid, which shows them in status.

// attempt makes a view, or returns what it panicked with.
func attempt(make func() *View) (v *View, panicked any, stack []byte) {
	defer func() {
		if panicked = recover(); panicked != nil {
			stack = debug.Stack()
		}
	}()
	return make(), nil, nil
}

// leaveOut makes the view of a snapshot without the records that make it
// panic, from scratch. The caller holds d.mu.
func (d *deriver) leaveOut(sn *Snapshot, panicked any) *View {
	why := &invalid{why: fmt.Errorf("the view cannot be derived with it: %v: please report this", panicked)}
	var v *View
	works := func(out map[ID]bool) bool {
		now, panicked, _ := attempt(func() *View { return derive(sn.without(out, why)) })
		if panicked == nil {
			v = now
		}
		return panicked == nil
	}
	suspects := d.suspects(sn)
	if len(suspects) == 0 || !works(set(suspects, nil)) {
		suspects = suspects[:0]
		for r := range sn.tables.ids.all() {
			if !r.Deleted {
				suspects = append(suspects, r.ID)
			}
		}
	}
	guilty := narrow(suspects, nil, works)
	if !works(set(guilty, nil)) {
		return emptyView(sn.self) // not even without any record
	}
	if d.ban != nil {
		d.ban(sn, guilty, why)
	}
	return v
}

// suspects are the records that changed since the newest view that could be made.
func (d *deriver) suspects(sn *Snapshot) []ID {
	for _, v := range slices.Backward(d.views) {
		edits, known := d.between(v.Rev, sn.rev)
		if v.Rev > sn.rev || !known {
			continue
		}
		ids := map[ID]bool{}
		for _, e := range edits {
			ids[e.new.ID] = true
		}
		return slices.Collect(maps.Keys(ids))
	}
	return nil
}

// narrow returns those of a list that must be left out, in addition to others. With
// the whole list left out it works. Its cost is that of a few views for each record
// found, and of the logarithm of the list.
func narrow(list, beside []ID, works func(map[ID]bool) bool) []ID {
	if len(list) == 0 || works(set(beside, nil)) {
		return nil
	}
	if len(list) == 1 {
		return list
	}
	a, b := list[:len(list)/2], list[len(list)/2:]
	first := narrow(a, slices.Concat(beside, b), works)
	return slices.Concat(first, narrow(b, slices.Concat(beside, first), works))
}

func set(a, b []ID) map[ID]bool {
	m := make(map[ID]bool, len(a)+len(b))
	for _, id := range slices.Concat(a, b) {
		m[id] = true
	}
	return m
}

// without returns a snapshot in which some records are invalid. It copies the
// tables: a published one must not be cloned beside the committer.
func (sn *Snapshot) without(out map[ID]bool, why *invalid) *Snapshot {
	tables := newTables(sn.self)
	for r := range sn.tables.ids.all() {
		if out[r.ID] && !r.Deleted {
			r = r.invalidated(why)
		}
		tables.ids.put(r)
		tables.reindex(nil, r)
	}
	return &Snapshot{
		rev: sn.rev, asOf: sn.asOf, self: sn.self, live: sn.live, liveRev: sn.liveRev, conflicts: sn.conflicts,
		losses: sn.losses, pathFaults: sn.pathFaults,
		tables: tables, heads: sn.heads, deriver: sn.deriver,
	}
}

func (r *Record) invalidated(why *invalid) *Record {
	c := *r
	if r.Invalid() == nil {
		c.val = &invalid{why: why.why, decoded: r.val}
	}
	return &c
}

// ban makes records of a snapshot invalid in the store too, as long as they
// are what they were. It does not wait: the committer itself may be looking at
// a view.
func (s *Store) ban(sn *Snapshot, ids []ID, why *invalid) {
	go s.do(context.Background(), &request{merge: func(b *batch) error {
		for _, id := range ids {
			if r := b.get(id); r != nil && r == sn.tables.get(id) {
				b.put(r.invalidated(why))
			}
		}
		return nil
	}})
}
