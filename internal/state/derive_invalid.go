package state

import (
	"cmp"
	"slices"
)

// InvalidRecord is a record that does not validate: it is kept and passed on,
// and the view is made without it.
type InvalidRecord struct {
	ID     ID
	Writer NodeID // who wrote this version
	Why    string // the field, and what is wrong with it
}

// invalidStep brings the list of invalid records up to date.
func (d *derivation) invalidStep(edits []edit) {
	changed := d.dirty.forgotten
	for _, e := range edits {
		if e.new.Invalid() != nil {
			d.invalid.put(e.new)
			changed = true
		} else if _, was := d.invalid.remove(e.new); was {
			changed = true
		}
	}
	if !changed {
		return
	}
	var list []InvalidRecord
	for r := range d.invalid.all() {
		if !d.gone.Record(r) { // nothing of a forgotten node counts
			list = append(list, InvalidRecord{r.ID, cmp.Or(r.ID.Owner, r.Version.Node), r.Invalid().Error()})
		}
	}
	if !slices.Equal(list, d.Invalid) {
		d.Invalid, d.changed.Conflicts = list, true
	}
}
