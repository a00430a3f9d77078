package leases

import (
	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Kind describes reserved addresses.
func (c *Leases) Kind() controller.Kind[spec.Reservation] {
	return controller.Kind[spec.Reservation]{Kind: config.Reservations, Put: controller.PutEach(c.ReserveOps),
		Problems: overridden,
		Complete: func(sn *state.Snapshot, r *spec.Reservation) (err error) {
			if r.Network == "" {
				_, err = c.ReserveOps(sn, r) // finds the network
			}
			return err
		},
	}
}

// overridden returns the reservations whose address a Nodefile gives to another machine.
func overridden(sn *state.Snapshot) (all []api.Problem) {
	for rec, o := range state.All[spec.Reservation](sn) {
		if rec.ID.Class != state.Owner || sn.View().NodeByID(rec.ID.Owner) == nil {
			continue
		}
		r, ok := state.Lookup[spec.Reservation](sn, state.ID{Class: state.Cluster, Kind: rec.ID.Kind, Key: rec.ID.Key})
		if ok && r.Machine() != o.Machine() {
			p := controller.Overridden(sn, config.Reservations.Title(r), rec.ID.Owner)
			p.Text += ", so " + o.Machine() + " may get the address"
			all = append(all, p)
		}
	}
	return all
}
