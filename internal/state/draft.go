package state

import "slices"

// Draft collects the ops of several steps for one Write. Each step sees the tables as the steps before it left
// them. Nothing is stored, so a Draft also shows what a Write would do. It is not safe for concurrent use.
type Draft struct {
	s         *Store
	first, sn *Snapshot
	ops       []Op
	index     map[ID]int // in ops
}

// Draft begins a Draft. sn is the snapshot that the function of a Write got: only such a one has tables of its own.
// The Draft may outlive that function.
func (s *Store) Draft(sn *Snapshot) *Draft {
	return &Draft{s: s, first: sn, sn: sn, index: map[ID]int{}}
}

// Snapshot returns the tables after the steps so far. Records that they changed have no valid version.
func (d *Draft) Snapshot() *Snapshot { return d.sn }

// Ops returns the last op on each record that the steps changed.
func (d *Draft) Ops() []Op { return d.ops }

// Do adds a step. It refuses what Write would refuse. After an error the Draft must not be used.
func (d *Draft) Do(step func(*Snapshot) ([]Op, error)) error {
	ops, err := step(d.sn)
	if err != nil || len(ops) == 0 {
		return err
	}
	b := &batch{s: d.s, next: d.sn.successor(), edits: slices.Clip(d.sn.pending)}
	if d.sn == d.first {
		b.edits = nil
	}
	now := d.s.clock.wall().Time().Unix()
	for _, op := range ops {
		rec, err := b.record(op, now)
		if err != nil {
			return err
		}
		if u := d.s.unsupported(b.next, rec); u != nil && op.Class != Owner { // own records are held back
			return u
		}
		if b.unchanged(op, rec) {
			continue
		}
		rec.Version.HLC, rec.Version.Node = d.first.asOf, d.s.self
		if op.Class == Owner {
			m := d.first.Head(d.s.self).Mark
			rec.Version = Version{Epoch: m.Epoch, Seq: m.Seq + uint64(len(b.edits)) + 1}
		}
		b.edits = append(b.edits, edit{b.next.tables.put(rec), rec})
		// Write compares each op with the tables before all of them, so it must get one op for a record.
		if i, again := d.index[rec.ID]; again {
			d.ops[i] = op
		} else {
			d.index[rec.ID], d.ops = len(d.ops), append(d.ops, op)
		}
	}
	b.next.base, b.next.pending = d.first, b.edits
	d.sn = b.next
	return nil
}
