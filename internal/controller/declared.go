package controller

import (
	"maps"
	"reflect"
	"slices"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

// DeclaresItself reports whether a record is of a member or of Kubernetes. Those of a former member stay for a while,
// and do not count.
func DeclaresItself(sn *state.Snapshot, rec *state.Record) bool {
	return rec.ID.Class == state.Mirrored || rec.ID.Class == state.Owner && sn.View().NodeByID(rec.ID.Owner) != nil
}

// DeclaredBy is the error for something that a node declares itself, so that no command can
// change it. source is that of its record, what names it, and do is the command's verb.
func DeclaredBy(sn *state.Snapshot, rec *state.Record, source, what, do string) error {
	if rec.ID.Class == state.Mirrored {
		return api.Errorf(api.CodeReadOnly, "%s is an object of Kubernetes: %s it there", what, do)
	}
	where := "in the Nodefile of "
	if source == spec.FromLabel {
		where = "by labels of endpoints on "
	}
	return api.Errorf(api.CodeReadOnly, "%s is declared %s%s: %s it there", what, where, sn.View().NodeName(rec.ID.Owner), do)
}

// LabelOps makes what the labels of a node's endpoints declare that node's own records of a
// kind. want has it by key, and changes. What the Nodefile declares stays.
func LabelOps[T any](sn *state.Snapshot, self state.NodeID, kind state.Kind, want map[string]T, source func(*T) string) (ops []state.Op) {
	for rec, have := range state.ClaimsOf[T](sn, self) {
		w, wanted := want[rec.ID.Key]
		switch {
		case source(have) != spec.FromLabel || wanted && reflect.DeepEqual(w, *have):
			delete(want, rec.ID.Key)
		case !wanted:
			ops = append(ops, state.Del(state.Owner, kind, rec.ID.Key))
		}
	}
	for _, key := range slices.Sorted(maps.Keys(want)) {
		ops = append(ops, state.Put(state.Owner, kind, key, want[key]))
	}
	return ops
}
