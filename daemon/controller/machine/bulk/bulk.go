// Package bulk imports and exports all machines as one table.
//
//	file ─► sheet.Table ─► groups of rows ─► machines and reservations ─► state.Draft ─► Store.Write (not for Diff)
package bulk

import (
	"context"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/internal/importer/sheet"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Tables serves the commands. It is safe for concurrent use.
type Tables struct {
	controller.Env
	// List returns the machines with what is observed of them.
	List func(context.Context) (*api.Machines, error)
	// ReserveOps checks a reservation, completes it with its network, and returns the ops that store it.
	ReserveOps func(*state.Snapshot, *spec.Reservation) ([]state.Op, error)
}

// Import stores all machines and reservations of a table. If a row contradicts the cluster or another row, it stores
// none.
func (c *Tables) Import(ctx context.Context, q api.MachineImport) (*api.MachinesImported, error) {
	t, err := sheet.Read(q.File)
	if err != nil {
		return nil, refusal(err)
	}
	var result *api.MachinesImported
	err = c.Change(ctx, c.Store, func(sn *state.Snapshot) ([]state.Op, error) {
		draft := c.Store.Draft(sn)
		p, err := c.plan(draft, t)
		if err != nil {
			return nil, err
		}
		result = p.result()
		return append(p.rewrites(), draft.Ops()...), nil
	})
	return result, err
}

// Diff returns what Import would, and changes nothing.
func (c *Tables) Diff(ctx context.Context, q api.MachineImport) (*api.MachinesImported, error) {
	t, err := sheet.Read(q.File)
	if err != nil {
		return nil, refusal(err)
	}
	if err := c.WaitDeclared(ctx); err != nil {
		return nil, err
	}
	var draft *state.Draft
	_, err = c.Store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		draft = c.Store.Draft(sn)
		return nil, nil
	})
	if err != nil {
		return nil, err
	}
	p, err := c.plan(draft, t)
	if err != nil {
		return nil, err
	}
	return p.result(), nil
}

func refusal(cause error) error { return api.Invalid("nothing is imported: %v", cause) }
