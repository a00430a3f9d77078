package service

import (
	"slices"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Kind describes services with their explicit backends.
func (ss *Services) Kind() controller.Kind[spec.Service] {
	return controller.Kind[spec.Service]{Kind: config.Services, Problems: overridden,
		Put: ss.Plan, Stored: stored,
		Complete: func(_ *state.Snapshot, s *spec.Service) error { s.Complete(); return nil },
		Remove:   func(sn *state.Snapshot, name string) ([]state.Op, error) { return ss.RemoveOps(sn, name) },
		Check: func(s spec.Service) error {
			if !slices.ContainsFunc(s.Ports, func(p spec.ServicePort) bool { return p.NodePort != 0 }) {
				return nil
			}
			return ss.Ports.CheckNodePorts(s)
		},
		Omitted: func(sn *state.Snapshot, omit func(what, name string)) {
			for rec := range state.All[state.Backend](sn) {
				if key, _ := state.SplitBackendKey(rec.ID.Key); !sn.Has(serviceID(key)) {
					omit("backends added to services of Nodefiles or labels", key)
				}
			}
		},
	}
}

// serviceID names the record of a command or a file.
func serviceID(key string) state.ID {
	return state.ID{Class: state.Cluster, Kind: state.KindService, Key: key}
}

func stored(sn *state.Snapshot) []spec.Service {
	list := controller.Stored[spec.Service](sn)
	for i := range list {
		list[i] = withExplicit(sn, list[i])
	}
	return list
}

// withExplicit returns a service with the backends that are records of their own.
func withExplicit(sn *state.Snapshot, s spec.Service) spec.Service {
	s.Explicit = slices.Clone(s.Explicit)
	for rec, b := range state.ClaimsUnder[state.Backend](sn, s.Key()+"/") {
		if x := b.Backend; rec.Invalid() == nil {
			x.Workload = spec.Workload{} // of this cluster at this time
			s.Explicit = append(s.Explicit, x)
		}
	}
	return s
}

func overridden(sn *state.Snapshot) (all []api.Problem) {
	source := func(x *spec.Service) string { return x.Source }
	for x := range sn.View().Services() {
		if sn.Overrides(&x.Service) {
			all = append(all, controller.OverriddenBy(sn, config.Services, x.Key(), source, withExplicit)...)
		}
	}
	return all
}
