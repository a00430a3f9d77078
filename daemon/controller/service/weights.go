package service

import (
	"fmt"
	"slices"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// WeightKind describes weights. A command's belongs to one workload and ends with it. A file's belongs to a name.
func WeightKind() controller.Kind[spec.Weight] {
	return controller.Kind[spec.Weight]{Kind: config.Weights, Put: controller.PutEach(putWeight), Unportable: "weights",
		Complete: func(_ *state.Snapshot, w *spec.Weight) error { w.Complete(); return nil },
		Problems: unusedWeights,
		OfCommands: func(sn *state.Snapshot) (list []spec.Weight) {
			for _, a := range state.All[state.Admin](sn) {
				if w := weightOf(sn.View(), a); w != nil {
					list = append(list, *w)
				}
			}
			return list
		},
		Omitted: func(sn *state.Snapshot, omit func(what, name string)) {
			for _, a := range state.All[state.Admin](sn) {
				if a.Drain {
					omit("drains in services", a.Namespace+"/"+a.Service)
				} else if weightOf(sn.View(), a) == nil {
					omit("weights of backends without a name or address of their own", a.Namespace+"/"+a.Service)
				}
			}
		},
	}
}

// weighed returns the IDs of the Admin records that the backends of a weight have or would have.
func weighed(v *state.View, w *spec.Weight) (ids []state.ID) {
	s := v.Service(spec.KeyOf(w.Service))
	for i := 0; s != nil && i < len(s.Backends); i++ {
		if b := &s.Backends[i]; v.Weighs(w, b) && !slices.Contains(ids, adminID(s, b)) {
			ids = append(ids, adminID(s, b))
		}
	}
	return ids
}

// weightOf returns the weight of a command as a file would have it, or nil.
func weightOf(v *state.View, a *state.Admin) *spec.Weight {
	b := v.BackendAt(a.Key())
	if b == nil {
		return nil
	}
	for _, name := range []string{b.Hostname, b.Key, b.Addr.String()} {
		w := &spec.Weight{Service: a.Service + "." + a.Namespace, Backend: name, Weight: a.Weight}
		if w.Validate() == nil && v.Weighs(w, b) && len(weighed(v, w)) == 1 {
			return w
		}
	}
	return nil
}

// putWeight stores the weight of a file in place of those of commands. Drains stay.
func putWeight(sn *state.Snapshot, w *spec.Weight) ([]state.Op, error) {
	if err := w.Validate(); err != nil {
		return nil, api.Invalid("weight %s: %v", w.Key(), err)
	}
	ops := []state.Op{state.Put(state.Cluster, state.KindWeight, w.Key(), *w)}
	for _, id := range weighed(sn.View(), w) {
		if old, ok := state.Lookup[state.Admin](sn, id); ok {
			a := *old
			a.Weight = 0
			ops = append(ops, adminOp(a))
		}
	}
	return ops, nil
}

// dropWeights removes the weights of files that name only one backend, whose weight a command replaces.
func dropWeights(sn *state.Snapshot, s *state.ServiceView, b *state.BackendOf) (ops []state.Op) {
	for rec, w := range state.ClaimsUnder[spec.Weight](sn, s.FullName()+"/") {
		if slices.Equal(weighed(sn.View(), w), []state.ID{adminID(s, b)}) {
			ops = append(ops, state.Del(state.Cluster, state.KindWeight, rec.ID.Key))
		}
	}
	return ops
}

func unusedWeights(sn *state.Snapshot) (all []api.Problem) {
	v := sn.View()
	for _, w := range state.All[spec.Weight](sn) {
		title, ids := config.Weights.Title(w), weighed(v, w)
		if len(ids) == 0 {
			all = append(all, controller.TargetMissing.Problem(title,
				fmt.Sprintf("%s has no effect: service %s has no such backend", title, w.Service),
				"start the backend, or remove the line and run `nodectl apply --prune`"))
		}
		for _, id := range ids {
			if b := v.BackendAt(id.Key); int(b.Declared) != w.Weight {
				all = append(all, controller.ObjectOverridden.Problem(title,
					fmt.Sprintf("%s is not in force: a command or another line gives %s the weight %d", title, b.Addr,
						b.Declared), "keep one of the weights that `nodectl export --all` shows for this backend"))
			}
		}
	}
	return all
}
