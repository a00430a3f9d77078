package bulk

import (
	"cmp"
	"fmt"
	"slices"

	"nodenet/internal/importer/sheet"
	"nodenet/spec"
)

// identity is something that only one machine has.
type identity struct {
	id, mac string
	stored  *spec.Machine
}

// join groups the rows that share an ID, a MAC or a stored machine, also through other rows.
func (p *plan) join() {
	rows := p.table.Rows
	parent := make([]int, len(rows)) // a union-find forest, whose roots are the first rows of their groups
	root := func(i int) int {
		for parent[i] != i {
			parent[i] = parent[parent[i]]
			i = parent[i]
		}
		return i
	}
	first := map[identity]int{}
	identities := make([][]identity, len(rows))
	for i := range rows {
		parent[i] = i
		identities[i] = p.identities(&rows[i])
		for _, x := range identities[i] {
			if _, known := first[x]; !known {
				first[x] = i
			}
			a, b := root(first[x]), root(i)
			parent[max(a, b)] = min(a, b)
		}
	}
	groups := make([]*group, len(rows))
	for i := range rows {
		if root(i) == i {
			groups[i] = &group{}
			p.groups = append(p.groups, groups[i])
		}
		p.admit(groups[root(i)], &rows[i], identities[i])
	}
}

// identities returns what ties a row to other rows and to the cluster.
func (p *plan) identities(row *sheet.Row) (list []identity) {
	if row.Use == sheet.Unused || isBareAddress(row) {
		return nil
	}
	if row.ID != "" {
		list = append(list, identity{id: row.ID})
	}
	if m := p.stored.ByID[row.ID]; m != nil {
		list = append(list, identity{stored: m})
	}
	// A machine whose ID is in the file gets its MACs and addresses from there, so it may be giving these up.
	match := func(m *spec.Machine, replaced sheet.Field) {
		if m != nil && (!p.listed[m.ID] || !p.table.Has(replaced)) {
			list = append(list, identity{stored: m})
		}
	}
	macs := row.MACs
	if len(macs) == 0 && row.ID == "" {
		macs = p.reservedMACs(row)
	}
	for _, mac := range macs {
		list = append(list, identity{mac: mac})
		match(p.stored.ByMAC[mac], sheet.MAC)
	}
	if slices.ContainsFunc(list, func(x identity) bool { return x.stored != nil }) {
		return list
	}
	for _, a := range slices.Concat(row.Addrs, fixedAddrs(row)) {
		switch m := p.stored.ByAddr[a]; {
		case m == nil:
		case len(row.MACs) == 0, len(m.MACs) == 0 && !p.listed[m.ID]:
			match(m, sheet.StaticAddr)
		}
	}
	return list
}

// reservedMACs returns the MACs for which the cluster has reserved the addresses of a row. NetBox's tables have no MACs.
func (p *plan) reservedMACs(row *sheet.Row) (macs []string) {
	for _, a := range fixedAddrs(row) {
		if list := p.reserved[a]; len(list) == 1 && list[0].MAC != "" {
			macs = append(macs, list[0].MAC)
		}
	}
	return macs
}

// admit adds a row to its group, and refuses one that would make two machines one.
func (p *plan) admit(g *group, row *sheet.Row, identities []identity) {
	g.rows = append(g.rows, row)
	at := func() string { return p.table.At(row.Line, sheet.MAC, sheet.Address, sheet.Address4, sheet.StaticAddr) }
	for _, x := range identities {
		switch {
		case x.id != "" && g.id != "" && x.id != g.id:
			p.faults.Add(at(), "machine %s shares a MAC or an address with machine %s on line %d: give both rows the "+
				"same ID, or remove it from one", x.id, g.id, g.rows[0].Line)
			return
		case x.stored != nil && g.old != nil && x.stored != g.old:
			p.faults.Add(at(), "the file has one machine where the cluster has two, %s and %s: run `nodectl machine "+
				"merge %s %s`, or separate them in the file", title(g.old), title(x.stored), g.old.ID, x.stored.ID)
			return
		}
		g.id = cmp.Or(g.id, x.id)
		g.old = cmp.Or(g.old, x.stored)
		if x.mac != "" {
			g.macs = append(g.macs, x.mac)
		}
	}
}

func title(m *spec.Machine) string { return fmt.Sprintf("%.40q", cmp.Or(m.Name, m.ID)) }
