package fake

import "nodenet/internal/state"

// Newer replaces a record as a later version might: one key of its value gets a type that this version
// cannot read. The Env has a new Store afterwards, so controllers have to be made again.
func (e *Env) Newer(id state.ID, key int) {
	e.t.Helper()
	r, ok := e.Store.Snapshot().Get(id)
	var fields map[int]any
	if !ok || state.Decode(r.Value, &fields) != nil {
		e.t.Fatalf("no record %s", id)
	}
	fields[key] = [][]bool{{true}}
	value, err := state.Encode(fields)
	if err != nil {
		e.t.Fatal(err)
	}
	// Only a new start can load an own record that is invalid.
	sn := e.Store.Snapshot()
	var records []state.Record
	for _, h := range sn.Heads() {
		records = append(records, sn.Delta(h.Owner, state.Mark{}, 0).Records...)
	}
	for i := range state.NumBuckets {
		records = append(records, sn.Bucket(i)...)
	}
	records = append(records, state.Record{ID: id, Version: r.Version, Time: r.Time, Value: value})
	store, err := state.NewStore(state.Options{Self: e.Self, Epoch: 2, Records: records})
	if err != nil {
		e.t.Fatal(err)
	}
	e.t.Cleanup(func() { store.Close() })
	e.Store = store
	if r, _ := store.Snapshot().Get(id); r.Invalid() == nil {
		e.t.Fatalf("%s is still valid", id)
	}
}

// Own returns the ID of one of this node's records.
func (e *Env) Own(kind state.Kind, key string) state.ID {
	return state.ID{Class: state.Owner, Kind: kind, Owner: e.Self, Key: key}
}
