package bulk

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/daemon/controller/machine"
	"nodenet/internal/importer/sheet"
	"nodenet/internal/state"
	"nodenet/spec"
)

// plan is an import being worked out on one snapshot.
type plan struct {
	*Tables
	sn      *state.Snapshot
	table   *sheet.Table
	stored  *state.Machines
	cluster machine.ClusterAddrs
	// reserved and clients have the cluster's reservations, by address and by spec.Reservation.Machine.
	reserved map[netip.Addr][]reservation
	clients  map[string][]reservation
	leases   map[netip.Addr]*state.LeaseValue // bound ones

	listed map[string]bool // the IDs of the rows that are not skipped as unused
	taken  *state.Machines // the IDs that a new machine cannot get
	groups []*group
	ops    []state.Op // of the reservations
	faults sheet.Faults
}

// reservation is one of the cluster.
type reservation struct {
	spec.Reservation
	declared bool // by a Nodefile
}

// plan adds an import to a draft.
func (c *Tables) plan(draft *state.Draft, t *sheet.Table) (*plan, error) {
	p := c.newPlan(draft.Snapshot(), t)
	for _, step := range []func(){p.join, p.build, p.checkOwners, p.addReservations} {
		step()
		if err := p.faults.Err(); err != nil {
			return nil, refusal(err)
		}
	}
	var changed []spec.Machine
	for _, g := range p.groups {
		if g.changes() {
			changed = append(changed, g.machine)
		}
	}
	err := machine.Put(draft, changed)
	if err == nil {
		err = draft.Do(func(*state.Snapshot) ([]state.Op, error) { return p.ops, nil })
	}
	if err == nil {
		err = machine.Verify(p.sn, draft.Snapshot())
	}
	if err != nil {
		return nil, fmt.Errorf("nothing is imported: %w", err)
	}
	return p, nil
}

// rewrites returns ops for the file's machines and reservations that this node has already. They make the import win
// over an earlier change on another node that has not arrived yet.
func (p *plan) rewrites() (ops []state.Op) {
	if len(p.sn.View().Nodes) < 2 {
		return nil
	}
	for _, g := range p.groups {
		if g.machine.ID != "" && !g.changes() {
			ops = append(ops, state.Put(state.Cluster, state.KindMachine, g.old.ID, *g.old))
		}
		for _, c := range g.reserved {
			if old := p.existing(c); old != nil && !old.declared && old.Reservation == c.Reservation {
				ops = append(ops, state.Put(state.Cluster, state.KindReservation, c.Key(), c.Reservation))
			}
		}
	}
	return ops
}

func (c *Tables) newPlan(sn *state.Snapshot, t *sheet.Table) *plan {
	p := &plan{Tables: c, sn: sn, table: t, stored: sn.Machines(), reserved: map[netip.Addr][]reservation{},
		clients: map[string][]reservation{}, leases: map[netip.Addr]*state.LeaseValue{}, listed: map[string]bool{},
		cluster: machine.NewClusterAddrs(sn.View()), taken: &state.Machines{ByID: maps.Clone(sn.Machines().ByID)}}
	for rec, r := range state.All[spec.Reservation](sn) {
		known := reservation{Reservation: *r, declared: rec.ID.Class == state.Owner}
		p.reserved[r.Addr] = append(p.reserved[r.Addr], known)
		p.clients[r.Machine()] = append(p.clients[r.Machine()], known)
	}
	for _, l := range state.All[state.LeaseValue](sn) {
		if l.Bound() && l.Expires > c.Now().Unix() {
			p.leases[l.Addr] = l
		}
	}
	for i := range t.Rows {
		if row := &t.Rows[i]; row.ID != "" {
			p.listed[row.ID] = p.listed[row.ID] || row.Use != sheet.Unused
			p.taken.ByID[row.ID] = &row.Machine
		}
	}
	return p
}

func (p *plan) result() *api.MachinesImported {
	out := &api.MachinesImported{Machines: []api.ImportedMachine{}, Warnings: p.table.Warnings}
	for _, c := range p.table.Columns {
		out.Columns = append(out.Columns,
			api.ImportedColumn{Column: c.Letters, Heading: c.Heading, Field: string(c.Field), Note: c.Note})
	}
	for _, g := range p.groups {
		out.Machines = append(out.Machines, g.result())
	}
	if len(p.groups) == 0 {
		out.Warnings = append(out.Warnings, "the file has no rows below its header")
	}
	return out
}

// addrAt names the cell with the addresses of a row.
func (p *plan) addrAt(row *sheet.Row, a netip.Addr) string {
	switch {
	case a == row.Reserved.Addr:
		return p.table.At(row.Line, sheet.ReservedAddr)
	case slices.Contains(row.Addrs, a):
		return p.table.At(row.Line, sheet.StaticAddr)
	case a.Is6():
		return p.table.At(row.Line, sheet.Address6, sheet.Address)
	}
	return p.table.At(row.Line, sheet.Address4, sheet.Address, sheet.Address6)
}
