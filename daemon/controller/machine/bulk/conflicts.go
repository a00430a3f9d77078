package bulk

import (
	"net/netip"
	"slices"

	"nodenet/internal/importer/sheet"
	"nodenet/spec"
)

// checkOwners refuses an address that two machines would have. What the cluster has already is not refused, so that
// its own export can always be imported.
func (p *plan) checkOwners() {
	type owner struct {
		*group
		claim
	}
	owners := map[netip.Addr][]owner{}
	imported := map[*spec.Machine]*group{}
	for _, g := range p.groups {
		imported[g.old] = g
	}
	for _, g := range p.groups {
		for _, c := range slices.Concat(g.static, g.reserved) {
			i := slices.IndexFunc(owners[c.Addr], func(o owner) bool {
				apart := o.Network != "" && c.Network != "" && o.Network != c.Network
				return o.group != g && !apart && (!p.exists(g, c) || !p.exists(o.group, o.claim))
			})
			if i >= 0 {
				p.faults.Add(p.addrAt(c.row, c.Addr), "one address for two machines: line %d has %s too: correct one of "+
					"the two, or give both rows the same MAC", owners[c.Addr][i].row.Line, c.Addr)
				continue
			}
			if !slices.ContainsFunc(owners[c.Addr], func(o owner) bool { return o.group == g }) {
				owners[c.Addr] = append(owners[c.Addr], owner{g, c})
			}
			if !p.exists(g, c) {
				p.checkCluster(g, c, imported)
			}
		}
	}
}

// exists reports whether the cluster has a static address or a reservation already, whatever its host name is.
func (p *plan) exists(g *group, c claim) bool {
	if c.Machine() == "" {
		return g.old != nil && slices.Contains(g.old.Addrs, c.Addr)
	}
	return p.existing(c) != nil
}

// existing returns the cluster's reservation of the same address for the same client, or nil.
func (p *plan) existing(c claim) (found *reservation) {
	for i, r := range p.reserved[c.Addr] {
		same := r.Machine() == c.Machine() && (c.Network == "" || r.Network == c.Network)
		if same && (found == nil || r.Hostname == c.Hostname) {
			found = &p.reserved[c.Addr][i]
		}
	}
	return found
}

// checkCluster refuses a new static or reserved address that belongs to another machine of the cluster.
func (p *plan) checkCluster(g *group, c claim, imported map[*spec.Machine]*group) {
	isStatic := c.Machine() == ""
	if m := p.stored.ByAddr[c.Addr]; m != nil && m != g.old {
		if other := imported[m]; other == nil || slices.Contains(other.machine.Addrs, c.Addr) {
			p.faults.Add(p.addrAt(c.row, c.Addr), "one address for two machines: %s is the static address of %s: run "+
				"`nodectl machine set %s --remove-address %[1]s`, or correct the row", c.Addr, title(m), m.ID)
			return
		}
	}
	for _, r := range p.reserved[c.Addr] {
		// A machine without MACs is whichever one has its address.
		own := isStatic && (len(g.machine.MACs) == 0 || slices.Contains(g.machine.MACs, r.MAC)) ||
			isStatic && slices.ContainsFunc(g.reserved, func(o claim) bool { return o.Addr == c.Addr })
		if !own && (c.Network == "" || c.Network == r.Network) {
			p.faults.Add(p.addrAt(c.row, c.Addr), "%s is reserved for %s: %s, or correct the row", c.Addr, r.Machine(),
				r.removal())
			return
		}
	}
	if l := p.leases[c.Addr]; l != nil && !slices.Contains(g.machine.MACs, l.MAC) && l.MAC != c.MAC {
		g.notef("%s is leased to %s at present", c.Addr, l.MAC)
	}
}

func (r *reservation) removal() string {
	if r.declared {
		return "remove that from the Nodefile"
	}
	return "run `nodectl reserve rm " + r.Key() + "`"
}

// addReservations collects the ops of the reservations that are new, or get a host name.
func (p *plan) addReservations() {
	for _, g := range p.groups {
		for i := range g.reserved {
			c := &g.reserved[i]
			if old := p.existing(*c); old != nil && !p.renames(g, c, old) {
				c.Reservation = old.Reservation
				continue
			}
			ops, err := p.ReserveOps(p.sn, &c.Reservation)
			if err != nil {
				p.faults.Add(p.addrAt(c.row, c.Addr), "%v", err)
				continue
			}
			if p.existing(*c) == nil {
				p.checkSecond(g, *c)
			}
			g.reserves = true
			p.ops = append(p.ops, ops...)
		}
	}
}

// renames reports whether a row changes the host name of a reservation. Only one with an ID replaces a name.
func (p *plan) renames(g *group, c *claim, old *reservation) bool {
	replaces := g.old != nil && g.id == g.old.ID && p.table.Has(sheet.Hostname)
	switch {
	case c.Hostname == old.Hostname, c.Hostname == "" && (!replaces || c.row.Hostname != ""):
	case old.declared && old.Hostname == "":
		g.notef("%s gets no host name, since a Nodefile reserves it", c.Addr)
	case old.declared || old.Hostname != "" && !replaces:
		p.faults.Add(p.table.At(c.row.Line, sheet.Hostname), "the reservation of %s has the host name %s: %s, or "+
			"correct the row", c.Addr, old.Hostname, old.removal())
	default:
		g.notef("host name of %s from %q to %q", c.Addr, old.Hostname, c.Hostname)
		c.Network = old.Network
		return true
	}
	return false
}

// checkSecond refuses a new reservation for a client that has another one on the network, unless the file asks for
// both. DHCP assigns only one of them.
func (p *plan) checkSecond(g *group, c claim) {
	for _, r := range p.clients[c.Machine()] {
		inFile := slices.ContainsFunc(g.reserved, func(o claim) bool { return o.Addr == r.Addr })
		if r.Network == c.Network && !inFile {
			p.faults.Add(p.addrAt(c.row, c.Addr), "%s has the reservation %s already: %s, or correct the row",
				c.Machine(), r.Addr, r.removal())
			return
		}
	}
	for _, o := range g.reserved {
		if c.derived && o.Addr != c.Addr && o.Network == c.Network && o.Machine() == c.Machine() {
			p.faults.Add(p.addrAt(c.row, c.Addr), "%s has %s too, on line %d, and DHCP assigns only one address: "+
				`write static in a column "Status" for the others`, c.Machine(), o.Addr, o.row.Line)
			return
		}
	}
}
