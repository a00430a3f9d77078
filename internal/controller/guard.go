package controller

import (
	"context"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// guardedKinds are the records that can end a protection; see access.Lapses.
var guardedKinds = []state.Kind{state.KindService, state.KindIngress, state.KindPolicy, state.KindDevice,
	state.KindNetwork, state.KindClusterNetwork, state.KindBlocklist, state.KindDNSOptions}

// Guard refuses the ops of a Write if they end a protection that the request does not name. To delete an object names all
// its protections, and api.WithDrop names others.
func (e *Env) Guard(ctx context.Context, sn *state.Snapshot, ops []state.Op) error {
	isGuarded := func(op state.Op) bool { return slices.Contains(guardedKinds, op.Kind) }
	if !slices.ContainsFunc(ops, isGuarded) {
		return nil
	}
	draft := e.Store.Draft(sn)
	if err := draft.Do(func(*state.Snapshot) ([]state.Op, error) { return ops, nil }); err != nil {
		return err
	}
	before := sn.View()
	deleted := map[state.Object]bool{}
	var written []*state.ServiceView
	for _, op := range ops {
		if op.Delete && isGuarded(op) {
			deleted[state.ID{Class: op.Class, Kind: op.Kind, Key: op.Key}.Object()] = true
		}
		if op.Kind == state.KindService && before.Service(op.Key) != nil {
			written = append(written, before.Service(op.Key))
		}
	}
	lapses := access.Lapses(before, draft.Snapshot().View(), slices.Values(written))
	return Refusal(ctx, slices.DeleteFunc(lapses, func(l access.Lapse) bool { return deleted[l.Object()] }))
}

// maxLapses bounds how many lapses a refusal describes.
const maxLapses = 5

// Refusal returns the error for the lapses that a request does not name, or nil.
func Refusal(ctx context.Context, lapses []access.Lapse) error {
	var named, needed, texts []string
	for _, name := range api.Drops(ctx) {
		named = append(named, spec.FlagName(name))
	}
	fix := "keep that protection"
	for _, l := range lapses {
		var flags []string
		for _, name := range spec.Lacking(l.Settings, l.Stated) {
			flags = append(flags, spec.FlagName(name))
		}
		needed = append(needed, spec.Lacking(flags, needed)...)
		if len(spec.Lacking(flags, named)) == 0 {
			continue
		}
		texts = append(texts, l.Text)
		hasSet := l.Kind == config.Ingress.Word || l.Kind == config.Services.Word
		if len(lapses) == 1 && hasSet && (l.Source == spec.FromCommand || l.Source == spec.FromKept) {
			fix += " (`nodectl " + l.Kind + " set` changes a single setting)"
		}
	}
	if len(texts) == 0 {
		return nil
	}
	return api.Errorf(api.CodeProtected, "this would widen access (%s): %s, or confirm its loss with --drop %s",
		word.List(texts, maxLapses), fix, strings.Join(needed, ","))
}
