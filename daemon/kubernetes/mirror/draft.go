// Package mirror has what all parts of the Kubernetes writer share: the caches of the API's objects, drafts of their
// records, their problems, and the queue of statuses and Events.
package mirror

import (
	"bytes"
	"slices"
	"strings"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/internal/health"
	"nodenet/internal/state"
)

// Kinds are those that show objects.
var Kinds = []state.Kind{state.KindService, state.KindSlice, state.KindPolicy, state.KindIngress,
	state.KindIngressRules, state.KindObjectProblems, state.KindBalancer}

func ID(kind state.Kind, key string) state.ID {
	return state.ID{Class: state.Mirrored, Kind: kind, Key: key}
}

// IsStored reports whether a record has a value.
func IsStored[T any](sn *state.Snapshot, id state.ID, v *T) bool {
	rec, ok := sn.Get(id)
	text, err := state.Encode(v)
	return ok && !rec.Deleted && err == nil && bytes.Equal(rec.Value, text)
}

// Draft has the records that differ from the objects of one resource.
type Draft struct {
	Snapshot   *state.Snapshot
	Generation uint64
	Ops        []state.Op
	Events     []event
	Repeat     bool // Events are due for old problems too
}

// Set makes a record have a value; nil: none. It leaves a record alone that a watcher with a newer list has written.
func Set[T any](d *Draft, kind state.Kind, key string, v *T) {
	id := ID(kind, key)
	op := state.Del(id.Class, kind, key)
	switch {
	case v == nil && !d.Snapshot.Has(id), v != nil && IsStored(d.Snapshot, id, v):
		return
	case v != nil:
		op = state.Put(id.Class, kind, key, v)
	}
	op.Gen = d.Generation
	d.Ops = append(d.Ops, op)
}

// SetAll makes the records of a kind those of a map.
func SetAll[T any](d *Draft, kind state.Kind, want map[string]*T) {
	for _, key := range d.Snapshot.MirroredKeys(kind, "") {
		if want[key] == nil {
			Set[T](d, kind, key, nil)
		}
	}
	for key, v := range want {
		Set(d, kind, key, v)
	}
}

// Problems are those of one object.
type Problems []state.ObjectProblem

// MaxProblems bounds the problems of one object, and maxText their texts, which quote it.
const MaxProblems, maxText = 8, 600

func (p *Problems) Add(code *health.Code, text, fix string) {
	problem := state.ObjectProblem{Code: code.Name, Text: clipText(text), Fix: fix}
	p.AddAll(Problems{problem})
}

func clipText(text string) string { return strings.ToValidUTF8(text[:min(len(text), maxText)], "") }

// AddAll adds problems up to the bound. Beyond it, a failure replaces a notice.
func (p *Problems) AddAll(more Problems) {
	isNotice := func(x state.ObjectProblem) bool { return x.Code == Notice.Name }
	for _, problem := range more {
		switch {
		case slices.Contains(*p, problem):
		case len(*p) < MaxProblems:
			*p = append(*p, problem)
		case !isNotice(problem) && isNotice((*p)[MaxProblems-1]):
			(*p)[MaxProblems-1] = problem
		}
	}
}

// Report stores the problems of an object for `status`, and creates an Event for each new one.
func (d *Draft) Report(about kubeapi.Reference, list Problems) {
	key := about.Kind + " " + about.Namespace + "/" + about.Name
	if len(list) == 0 {
		Set[state.ObjectProblems](d, state.KindObjectProblems, key, nil)
		return
	}
	old, _ := state.Lookup[state.ObjectProblems](d.Snapshot, ID(state.KindObjectProblems, key))
	for _, p := range list {
		if d.Repeat || old == nil || !slices.Contains(old.Problems, p) {
			d.Events = append(d.Events, event{about, p})
		}
	}
	Set(d, state.KindObjectProblems, key, &state.ObjectProblems{Problems: list})
}

// ReportedKeys returns the keys of the objects of a kind that have problems.
func ReportedKeys(sn *state.Snapshot, kind string) []string {
	keys := sn.MirroredKeys(state.KindObjectProblems, kind+" ")
	for i := range keys {
		keys[i] = strings.TrimPrefix(keys[i], kind+" ")
	}
	return keys
}

// ForgetProblems removes the problems of objects that are gone.
func ForgetProblems[T any](d *Draft, kind string, objects map[string]*T) {
	for _, key := range ReportedKeys(d.Snapshot, kind) {
		if objects[key] == nil {
			Set[state.ObjectProblems](d, state.KindObjectProblems, kind+" "+key, nil)
		}
	}
}
