package leases

import (
	"nodenet/config"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Kind describes reserved addresses.
func (c *Leases) Kind() controller.Kind[spec.Reservation] {
	return controller.Kind[spec.Reservation]{Kind: config.Reservations, Put: controller.PutEach(c.ReserveOps),
		Complete: func(sn *state.Snapshot, r *spec.Reservation) (err error) {
			if r.Network == "" {
				_, err = c.ReserveOps(sn, r) // finds the network
			}
			return err
		},
	}
}
