package kubernetes

import (
	"bytes"
	"slices"
	"strings"

	"nodenet/daemon/runtime/kubernetes/kubeapi"
	"nodenet/internal/health"
	"nodenet/internal/state"
)

// mirroredKinds are those that show objects.
var mirroredKinds = []state.Kind{state.KindService, state.KindSlice, state.KindPolicy, state.KindIngress,
	state.KindIngressRules, state.KindObjectProblems, state.KindBalancer}

func mirroredID(kind state.Kind, key string) state.ID {
	return state.ID{Class: state.Mirrored, Kind: kind, Key: key}
}

// isStored reports whether a record has a value.
func isStored[T any](sn *state.Snapshot, id state.ID, v *T) bool {
	rec, ok := sn.Get(id)
	text, err := state.Encode(v)
	return ok && !rec.Deleted && err == nil && bytes.Equal(rec.Value, text)
}

// draft has the records that differ from the objects of one resource.
type draft struct {
	sn         *state.Snapshot
	generation uint64
	ops        []state.Op
	events     []event
	repeat     bool // Events are due for old problems too
}

// set makes a record have a value; nil: none. It leaves a record alone that a watcher with a newer list has written.
func set[T any](d *draft, kind state.Kind, key string, v *T) {
	id := mirroredID(kind, key)
	op := state.Del(id.Class, kind, key)
	switch {
	case v == nil && !d.sn.Has(id), v != nil && isStored(d.sn, id, v):
		return
	case v != nil:
		op = state.Put(id.Class, kind, key, v)
	}
	op.Gen = d.generation
	d.ops = append(d.ops, op)
}

// setAll makes the records of a kind those of a map.
func setAll[T any](d *draft, kind state.Kind, want map[string]*T) {
	for _, key := range d.sn.MirroredKeys(kind, "") {
		if want[key] == nil {
			set[T](d, kind, key, nil)
		}
	}
	for key, v := range want {
		set(d, kind, key, v)
	}
}

// problems are those of one object.
type problems []state.ObjectProblem

// maxProblems bounds the problems of one object, and maxText their texts, which quote it.
const maxProblems, maxText = 8, 600

func (p *problems) add(code *health.Code, text, fix string) {
	problem := state.ObjectProblem{Code: code.Name, Text: clipText(text), Fix: fix}
	p.addAll(problems{problem})
}

func clipText(text string) string { return strings.ToValidUTF8(text[:min(len(text), maxText)], "") }

// addAll adds problems up to the bound. Beyond it, a failure replaces a notice.
func (p *problems) addAll(more problems) {
	isNotice := func(x state.ObjectProblem) bool { return x.Code == notice.Name }
	for _, problem := range more {
		switch {
		case slices.Contains(*p, problem):
		case len(*p) < maxProblems:
			*p = append(*p, problem)
		case !isNotice(problem) && isNotice((*p)[maxProblems-1]):
			(*p)[maxProblems-1] = problem
		}
	}
}

// report stores the problems of an object for `status`, and creates an Event for each new one.
func (d *draft) report(about kubeapi.Reference, list problems) {
	key := about.Kind + " " + about.Namespace + "/" + about.Name
	if len(list) == 0 {
		set[state.ObjectProblems](d, state.KindObjectProblems, key, nil)
		return
	}
	old, _ := state.Lookup[state.ObjectProblems](d.sn, mirroredID(state.KindObjectProblems, key))
	for _, p := range list {
		if d.repeat || old == nil || !slices.Contains(old.Problems, p) {
			d.events = append(d.events, event{about, p})
		}
	}
	set(d, state.KindObjectProblems, key, &state.ObjectProblems{Problems: list})
}

// reportedKeys returns the keys of the objects of a kind that have problems.
func reportedKeys(sn *state.Snapshot, kind string) []string {
	keys := sn.MirroredKeys(state.KindObjectProblems, kind+" ")
	for i := range keys {
		keys[i] = strings.TrimPrefix(keys[i], kind+" ")
	}
	return keys
}

// forgetProblems removes the problems of objects that are gone.
func forgetProblems[T any](d *draft, kind string, objects map[string]*T) {
	for _, key := range reportedKeys(d.sn, kind) {
		if objects[key] == nil {
			set[state.ObjectProblems](d, state.KindObjectProblems, kind+" "+key, nil)
		}
	}
}
