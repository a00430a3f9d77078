package state

import "slices"

// maxWriters bounds a Lineage.
const maxWriters = 4

// Lineage names the versions from which a record descends, as a bounded version vector. Base alone hides a lost
// update as soon as the winning side of a partition has written twice.
type Lineage struct {
	Floor   HLC       `cbor:"1,keyasint,omitempty"` // all versions up to it count as ancestors
	Writers []Version `cbor:"2,keyasint,omitempty"` // the last ancestor of each recent writer, oldest first
}

// lineage returns what is known of a record's ancestors.
func (r *Record) lineage() Lineage {
	switch {
	case r.Lineage != nil:
		return *r.Lineage
	case r.Base == 0: // its writer does not say
		return Lineage{Floor: r.Version.HLC}
	}
	return Lineage{Floor: r.Base}
}

// lineageAfter returns the Lineage of a version that replaces old, which may be nil.
func lineageAfter(old *Record) *Lineage {
	if old == nil {
		return nil
	}
	l := old.lineage()
	l.Writers = append(slices.DeleteFunc(slices.Clone(l.Writers), func(v Version) bool {
		return v.Node == old.Version.Node
	}), old.Version)
	for len(l.Writers) > maxWriters {
		l.Floor, l.Writers = max(l.Floor, l.Writers[0].HLC), l.Writers[1:]
	}
	return &l
}

// descendsFrom reports whether the writer of a record knew an earlier version, or may have known it.
func (r *Record) descendsFrom(v Version) bool {
	l := r.lineage()
	return v.HLC <= l.Floor ||
		slices.ContainsFunc(l.Writers, func(w Version) bool { return w.Node == v.Node && w.HLC >= v.HLC })
}
