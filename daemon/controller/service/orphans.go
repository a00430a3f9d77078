package service

import (
	"cmp"
	"slices"
	"time"

	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/spec"
)

// How long a record outlives the service or backend that it is about. A service
// may come back with the next reload, and its record may come later than its
// address. A backend that is attached again keeps its weight.
const (
	serviceRest = 10 * time.Minute
	backendRest = time.Minute
)

// orphanOps removes what was allocated for services that are gone, and the
// settings and shared check results of backends that are gone. The node that is
// chosen for a record does so, and the others when it does not.
func (ss *Services) orphanOps(sn *state.Snapshot, now time.Time, synced bool) (ops []state.Op) {
	v := sn.View()
	since := map[state.ID]time.Time{}
	orphan := func(id state.ID, rest time.Duration) {
		since[id] = cmp.Or(ss.orphans[id], now)
		if placement.Chosen(v, id.Key, nil) != ss.Self {
			rest *= 3
		}
		if now.Sub(since[id]) >= rest {
			ops = append(ops, state.Del(id.Class, id.Kind, id.Key))
		}
	}
	declared := map[string]bool{}
	for rec := range state.Claims[spec.Service](sn) {
		declared[rec.ID.Key] = true
	}
	for rec := range state.All[state.VIP](sn) {
		if !declared[rec.ID.Key] {
			orphan(rec.ID, serviceRest)
		}
	}
	if synced { // before that, the backend may be yet to come
		for rec := range sn.StrayBackends() {
			// A node out of reach may have added the service again.
			if !slices.ContainsFunc(v.Nodes, func(n state.NodeView) bool { return !n.State.Living() }) {
				orphan(rec.ID, serviceRest)
			}
		}
		for rec := range state.All[state.Admin](sn) {
			if !v.MayHaveBackend(rec.ID.Key) {
				orphan(rec.ID, backendRest)
			}
		}
		for rec := range state.ClaimsUnder[state.Health](sn, "") {
			if rec.Invalid() == nil && !v.MayHaveBackend(rec.ID.Key) {
				orphan(rec.ID, backendRest)
			}
		}
	}
	ss.orphans = since
	return ops
}

// recordsOf returns the cluster's records of type T about the backends of a service.
func recordsOf[T any](sn *state.Snapshot, service string) (ids []state.ID) {
	for rec := range state.ClaimsUnder[T](sn, service+"/") {
		ids = append(ids, rec.ID)
	}
	return ids
}
