package network

import (
	"nodenet/config"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Kind describes the networks of commands. Container runtimes create theirs themselves.
func (ns *Networks) Kind() controller.Kind[spec.Network] {
	return controller.Kind[spec.Network]{Kind: config.Networks, Put: ns.Plan, Remove: ns.RemoveOps, Stored: stored}
}

func stored(sn *state.Snapshot) (list []spec.Network) {
	for _, n := range state.All[state.ClusterNetwork](sn) {
		if n.Source == spec.FromCommand {
			list = append(list, spec.Network(*n))
		}
	}
	return list
}
