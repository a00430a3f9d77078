package controller

import (
	"fmt"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec"
)

// ObjectOverridden is the problem of an object that another declaration keeps out of force.
var ObjectOverridden = health.Failure("object-overridden")

// TargetMissing is the problem of an object whose node, workload or backend does not exist.
var TargetMissing = health.Warning("object-target-missing")

// Overridden returns the problem of an object that the Nodefile of a node contradicts.
func Overridden(sn *state.Snapshot, title string, by state.NodeID) api.Problem {
	node, from := sn.View().NodeName(by), ""
	if a, ok := state.Lookup[state.Applied](sn, state.ID{Class: state.Cluster, Kind: state.KindApplied, Key: title}); ok {
		from = " of file " + a.Owner
	}
	return ObjectOverridden.Problem(title,
		fmt.Sprintf("%s%s is not in force: the Nodefile of %s overrides it", title, from, node),
		"remove it from the Nodefile of "+node+" and reload, or make both declarations agree")
}

// OverriddenBy compares a Nodefile's declaration that is in force with the stored object of the same key. whole adds
// the object's other records, and may be nil.
func OverriddenBy[T any](sn *state.Snapshot, k *config.Kind[T], key string, source func(*T) string,
	whole func(*state.Snapshot, T) T) []api.Problem {
	var stored, declared *T
	var by state.NodeID
	for rec, x := range state.Find[T](sn, state.ByKey(key)) {
		switch id := rec.ID.Owner; {
		case rec.ID.Class == state.Cluster:
			stored = x
		case source(x) == spec.FromNodefile && sn.View().NodeByID(id) != nil && (declared == nil || id < by):
			declared, by = x, id
		}
	}
	if stored != nil && whole != nil {
		stored = new(whole(sn, *stored))
	}
	if stored == nil || declared == nil || k.Text(*stored) == k.Text(*declared) {
		return nil
	}
	return []api.Problem{Overridden(sn, k.Title(stored), by)}
}
