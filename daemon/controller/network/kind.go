package network

import (
	"slices"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Kind describes the networks of commands. Container runtimes create theirs themselves.
func (ns *Networks) Kind() controller.Kind[spec.Network] {
	return controller.Kind[spec.Network]{Kind: config.Networks, Put: ns.Plan, Remove: ns.RemoveOps, Stored: stored,
		Problems: overridden}
}

func stored(sn *state.Snapshot) (list []spec.Network) {
	for _, n := range state.All[state.ClusterNetwork](sn) {
		if n.Source == spec.FromCommand {
			list = append(list, spec.Network(*n))
		}
	}
	return list
}

// overridden returns the networks that a node lacks because one of its Nodefile is in the way.
func overridden(sn *state.Snapshot) (all []api.Problem) {
	left := stored(sn)
	for rec, o := range state.All[spec.Network](sn) {
		if len(left) == 0 {
			break
		}
		if o.Source != spec.FromNodefile || sn.View().NodeByID(rec.ID.Owner) == nil {
			continue
		}
		left = slices.DeleteFunc(left, func(n spec.Network) bool {
			why := n.Clash(o)
			if n.Name == o.Name {
				why = o.Differs(&n)
			}
			if why != "" {
				p := controller.Overridden(sn, config.Networks.Title(&n), rec.ID.Owner)
				p.Text += " there: " + why
				all = append(all, p)
			}
			return why != ""
		})
	}
	return all
}
