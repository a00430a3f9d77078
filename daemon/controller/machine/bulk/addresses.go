package bulk

import (
	"net/netip"
	"slices"
	"strings"

	"nodenet/internal/importer/sheet"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// fixedAddrs returns the unsorted addresses of a row, unless it says that the machine does not keep them.
func fixedAddrs(row *sheet.Row) []netip.Addr {
	if row.Use == sheet.Dynamic || row.Use == sheet.Unused {
		return nil
	}
	return row.Unsorted
}

// sortAddrs makes each address of a row static or reserved.
func (p *plan) sortAddrs(g *group, row *sheet.Row) {
	for _, a := range row.Addrs {
		p.addStatic(g, claim{Reservation: spec.Reservation{Addr: a}, row: row})
	}
	switch r := row.Reserved; {
	case r.Addr.IsValid():
		p.reserve(g, claim{Reservation: r, row: row})
	case r.Machine() != "":
		p.faults.Add(p.table.At(row.Line, sheet.ReservedFor), "the row has no reserved address: add it, or clear this cell")
	}
	if row.Use == sheet.Dynamic && len(row.Unsorted) > 0 {
		g.notef("its address is not stored, since its status is %s", row.Status)
	}
	for _, a := range fixedAddrs(row) {
		p.sortAddr(g, row, a)
	}
}

// sortAddr decides about an address whose column does not. Unless the row says otherwise, it stays what it is.
func (p *plan) sortAddr(g *group, row *sheet.Row, a netip.Addr) {
	c := claim{Reservation: spec.Reservation{Addr: a}, row: row, derived: row.Use != sheet.Reserved}
	existing := slices.IndexFunc(p.reserved[a], func(r reservation) bool {
		return slices.Contains(g.macs, r.MAC) || r.MAC == "" && len(row.MACs) == 0
	})
	networks := p.networksOf(a, c.derived)
	switch isStatic := g.hasStatic(a); {
	case a == row.Reserved.Addr:
		return
	case row.Use == sheet.Static, isStatic && (c.derived || len(row.MACs) == 0):
	case existing >= 0 && p.reserved[a][existing].MAC != "":
		c.Network = p.reserved[a][existing].Network
		c.MAC = p.reserved[a][existing].MAC
		p.reserve(g, c)
		return
	case len(row.MACs) == 0 || !a.Is4():
	case len(networks) == 0 && !c.derived:
		g.notef("%s is static, since no network has it", a)
	case len(networks) == 0:
	case len(networks) == 1 && c.derived && !p.reservable(networks[0], a, row.MACs[0]):
		if p.cluster.Use(a, g.macs) == "" {
			g.notef("%s is static, since DHCP cannot assign it", a)
		}
	default:
		if len(networks) == 1 {
			c.Network = networks[0]
		}
		p.reserve(g, c)
		return
	}
	p.addStatic(g, c)
}

// addStatic leaves out the cluster's own addresses, which a list of a whole subnet has too.
func (p *plan) addStatic(g *group, c claim) {
	if use := p.cluster.Use(c.Addr, g.macs); use != "" && p.stored.ByAddr[c.Addr] == nil {
		g.notef("%s is not stored, since it is %s", c.Addr, use)
		return
	}
	g.static = append(g.static, c)
}

// hasStatic reports whether the stored machine or one of the rows calls an address static.
func (g *group) hasStatic(a netip.Addr) bool {
	stated := slices.ContainsFunc(g.rows, func(row *sheet.Row) bool {
		return slices.Contains(row.Addrs, a) || row.Use == sheet.Static && slices.Contains(row.Unsorted, a)
	})
	return stated || g.old != nil && slices.Contains(g.old.Addrs, a)
}

// networksOf returns the networks of this node that have a host address.
func (p *plan) networksOf(a netip.Addr, onlyWithDHCP bool) []string {
	return networksOf(p.sn.View(), a, onlyWithDHCP)
}

func networksOf(v *state.View, a netip.Addr, onlyWithDHCP bool) (names []string) {
	for i := range v.Networks {
		if n := &v.Networks[i]; spec.Usable(a, n.Prefix) && (n.DHCP || !onlyWithDHCP) {
			names = append(names, n.Name)
		}
	}
	return names
}

// reservable is false for the addresses of the router, of nodes and of services.
func (p *plan) reservable(network string, a netip.Addr, mac string) bool {
	_, err := p.ReserveOps(p.sn, &spec.Reservation{Network: network, Addr: a, MAC: mac})
	return err == nil
}

// reserve completes a reservation with its client, network and host name, and adds it to a group.
func (p *plan) reserve(g *group, c claim) {
	macs := c.row.MACs
	if len(macs) == 0 && g.old != nil && !p.table.Has(sheet.MAC) {
		macs = g.old.MACs
	}
	if c.Machine() == "" && len(macs) != 1 {
		p.faults.Add(p.addrAt(c.row, c.Addr), "a reservation is for one MAC, and the row has %d: write a row for each "+
			`MAC, or name it in a column "Reserved for"`, len(macs))
		return
	}
	if c.Machine() == "" {
		c.MAC = macs[0]
	}
	if networks := p.networksOf(c.Addr, false); c.Network == "" && len(networks) == 1 {
		c.Network = networks[0]
	}
	host, _, _ := strings.Cut(strings.ToLower(c.row.Hostname), ".")
	host = strings.NewReplacer("_", "-", " ", "-").Replace(host)
	if _, err := netip.ParseAddr(c.row.Hostname); err != nil && word.IsLabel(host) {
		c.Hostname = host
	} else if c.row.Hostname != "" {
		g.notef("%.40q is not used as a host name, which has only letters, digits and hyphens", c.row.Hostname)
	}
	i := slices.IndexFunc(g.reserved, func(o claim) bool { return o.Key() == c.Key() })
	switch {
	case i < 0:
		g.reserved = append(g.reserved, c)
	case g.reserved[i].Reservation != c.Reservation:
		p.faults.Add(p.addrAt(c.row, c.Addr), "line %d reserves %s with another MAC or host name: keep one of the two",
			g.reserved[i].row.Line, c.Addr)
	}
}
