// Package format1 converts what release 91ffd3da stored and left in the kernel.
//
// That release and the next one wrote no format into their files, so each record is recognized by
// its content. This also finds records of format 1 in tables that 36ac6160 has opened since.
package format1

import (
	"maps"
	"slices"

	"nodenet/internal/state"
)

// Tables are the records and heads of a state file or a snapshot.
type Tables struct {
	Records []state.Record
	Heads   []state.Head
}

// Host is the node that the tables are converted for.
type Host struct {
	Self state.NodeID
	Boot string // see state.Options
	Dir  string // state directory; empty: join tokens are left out
}

// Upgrade returns tables in today's format, and whether they differ from the given ones. The result
// depends on the host only for the host's own records, so all nodes convert shared records alike.
func Upgrade(t Tables, h Host) (_ Tables, changed bool, _ error) {
	old := map[state.NodeID]bool{} // owners that wrote format 1
	for _, head := range t.Heads {
		old[head.Owner] = signedInFormat1(&head)
	}
	out := map[state.ID]state.Record{}
	keep := func(r state.Record) {
		if o, ok := out[r.ID]; !ok || state.Compare(r.ID.Class, o.Version, r.Version) < 0 {
			out[r.ID] = r
		}
	}
	c := converter{Host: h, local: localNetworks(t.Records), hostnames: hostnames(t.Records)}
	for _, r := range t.Records {
		if r.Deleted || r.ID.Class == state.Owner && !old[r.ID.Owner] {
			keep(r)
			continue
		}
		list, err := c.convert(r)
		if err != nil {
			return t, false, err
		}
		changed = changed || list != nil
		if list == nil {
			keep(r)
		}
		for _, r := range list {
			keep(r)
		}
	}
	if old[h.Self] && h.Dir != "" {
		tokens, err := tokenRecords(h)
		if err != nil {
			return t, false, err
		}
		for _, r := range tokens {
			keep(r)
		}
	}
	heads := slices.Clone(t.Heads)
	for i := range heads {
		head := &heads[i]
		if !old[head.Owner] {
			continue
		}
		// Only its owner can sign a set again. It does so at a new mark, and the floor
		// makes every replica replace its whole set.
		head.Hash, head.Sig, changed = nil, nil, true
		if head.Owner == h.Self {
			head.Mark.Seq++
			head.Floor = head.Mark
		}
	}
	if !changed {
		return t, false, nil
	}
	return Tables{Records: slices.Collect(maps.Values(out)), Heads: heads}, true, nil
}

// without returns the IDs of the records that other tables lack.
func (t Tables) without(other Tables) (ids []state.ID) {
	has := make(map[state.ID]bool, len(other.Records))
	for _, r := range other.Records {
		has[r.ID] = true
	}
	for _, r := range t.Records {
		if !has[r.ID] {
			ids = append(ids, r.ID)
		}
	}
	return ids
}
