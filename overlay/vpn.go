package overlay

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"nodenet/internal/state"
	"nodenet/overlay/host"
	"nodenet/overlay/link"
	"nodenet/spec"
	"nodenet/spec/word"
)

// The kernel takes the first table that has any route, not the best route of all tables. So a VPN's 10.0.0.0/8 or
// default route in a table of its own would take the cluster's packets. Rules right before the VPN's keep them in the
// main table. Hosts without such tables get none. Beside Tailscale:
//
//	5268: to OVERLAP lookup 52              a route inside a range stays the VPN's, and is reported
//	5269: to RANGE lookup main              without its wider routes, so unassigned addresses stay the VPN's
//	5269: to LAN dport PORT lookup main     the nodes' own ports, if the VPN takes their LAN; sport too
//	5270: lookup 52
//
// A rule without a priority, as wg-quick adds them, lands before all others. Ours then move ahead of it, and back
// when it goes. They cannot simply stay at priority 0: later rules would all get 0, and so the reverse order.

// leastPref is the lowest priority of our rules. It leaves room for the two rules of one more wg-quick.
const leastPref = 3

// movable reports whether there is room for our rules before one of another program.
func movable(r host.Rule) bool { return r.Pref-1-(rulesEnd-rulesEncrypted) >= leastPref }

// besideOthers fits the plan's rules among those of other programs.
func (d *deriver) besideOthers() {
	if len(d.l.Routing.Rules) == 0 {
		return
	}
	for _, v6 := range []bool{false, true} {
		end := d.moveAhead(v6)
		d.keepRanges(v6, end)
		for _, r := range d.l.Routing.Ahead(v6) {
			d.keepLAN(r)
		}
	}
	d.lostNodes()
	d.entrances()
	d.p.Rules = slices.Collect(maps.Keys(setOf(d.p.Rules)))
}

// diverts reports whether a rule may send packets of workloads, or the host's packets to them, to a table of its own.
// Rules for marks, users and other links are somebody's choice for just those packets.
func (d *deriver) diverts(r host.Rule) bool {
	return r.OwnTable() && (r.General() || d.forWorkloads(r) || r.BySource() && d.hasAddrIn(r.From))
}

// forWorkloads reports whether a rule selects what workloads send.
func (d *deriver) forWorkloads(r host.Rule) bool {
	_, ours := d.p.link(r.Iif)
	return !r.Not && r.Mark == 0 && !r.Further &&
		(ours || r.Iif == "" && slices.ContainsFunc(d.p.Ranges, func(x Range) bool { return x.Prefix.Overlaps(r.From) }))
}

func (d *deriver) hasAddrIn(p netip.Prefix) bool {
	for _, dev := range d.l.Devices {
		if slices.ContainsFunc(dev.Addrs, func(a netip.Prefix) bool { return p.Contains(a.Addr()) }) {
			return true
		}
	}
	return false
}

// moveAhead puts the rules of a family before those of others that would take their packets. It returns the priority
// of the last one.
func (d *deriver) moveAhead(v6 bool) (end int) {
	end = rulesEnd
	for _, r := range d.l.Routing.Rules {
		switch {
		case r.V6 != v6 || !d.diverts(r) && (!r.General() || r.Table != unix.RT_TABLE_MAIN):
		case movable(r):
			end = min(end, r.Pref-1)
		case r.General() && r.OwnTable():
			d.tooEarly(r)
		}
	}
	for _, r := range slices.Backward(d.l.Routing.Rules) { // our gotos would jump over these
		if r.V6 == v6 && r.Pref < end && r.Pref >= end-(rulesEnd-rulesBegin) && movable(r) {
			end = r.Pref - 1
		}
	}
	for i := range d.p.Rules {
		if r := &d.p.Rules[i]; r.V6 == v6 {
			r.Pref += end - rulesEnd
			if r.Goto != 0 {
				r.Goto += end - rulesEnd
			}
		}
	}
	return end
}

// tooEarly reports a rule before which ours have no room, if its table takes a range.
func (d *deriver) tooEarly(r host.Rule) {
	for _, x := range d.p.Ranges {
		taker, ok := d.takes(r, x.Prefix)
		if !ok || taker.Prefix == x.Prefix { // that one is an Overlap
			continue
		}
		ip, selector := ipCommand(r.V6), ""
		if r.Not {
			selector = " not"
		}
		selector += Rule{From: r.From, To: r.To, Iif: r.Iif, Mark: r.Mark, Mask: r.Mask, Table: r.Table,
			LeastBits: r.LeastBits}.body()
		const later = 5000
		d.problem("", "", fmt.Sprintf("%s rule add pref %d%s && %[1]s rule del pref %[4]d table %[5]d", ip, later+r.Pref,
			selector, r.Pref, r.Table),
			"routing rule %d leaves no room for nodenet's before it, and its table %d takes packets of %s by the route %s",
			r.Pref, r.Table, x.Title, taker.Prefix)
		return
	}
}

// takes returns the route by which a rule's table decides about all of a prefix; false: it does not.
func (d *deriver) takes(r host.Rule, p netip.Prefix) (best host.Route, ok bool) {
	if r.To.IsValid() && !r.Not && !r.To.Overlaps(p) {
		return best, false
	}
	for _, x := range d.l.Routing.Table(r) {
		if word.Inside(p, x.Prefix) && (!ok || x.Prefix.Bits() > best.Prefix.Bits()) {
			best, ok = x, true
		}
	}
	return best, ok && !best.Throw
}

// keepRanges plans the rules that send our ranges to the main table, before the first rule that diverts them.
func (d *deriver) keepRanges(v6 bool, end int) {
	rules := d.l.Routing.Rules
	first := slices.IndexFunc(rules, func(r host.Rule) bool { return r.V6 == v6 && movable(r) && d.diverts(r) })
	if first < 0 {
		return
	}
	pref := rules[first].Pref - 1
	exceptions := pref - 1
	if exceptions < end { // most packets jump over the rules there
		exceptions = end - (rulesEnd - rulesEncrypted)
	}
	// Hosts with VRFs move the local table to the end. It has the gateways and the resolver.
	localLater := slices.ContainsFunc(rules[first:], func(r host.Rule) bool {
		return r.V6 == v6 && r.Table == unix.RT_TABLE_LOCAL
	})
	for _, x := range d.p.Ranges {
		if x.Prefix.Addr().Is6() != v6 || x.Prefix == d.v.Encryption.Range { // that one has rules already
			continue
		}
		d.p.Rules = append(d.p.Rules, Rule{V6: v6, Pref: pref, To: x.Prefix, Table: unix.RT_TABLE_MAIN,
			LeastBits: x.Prefix.Bits()})
		if localLater {
			d.p.Rules = append(d.p.Rules, Rule{V6: v6, Pref: exceptions, To: x.Prefix, Table: unix.RT_TABLE_LOCAL})
		}
		for _, r := range d.l.Routing.Ahead(v6) {
			for _, route := range d.l.Routing.Table(r) {
				if word.Inside(route.Prefix, x.Prefix) && !route.Throw && !d.isSubnet(route.Prefix) {
					d.p.Rules = append(d.p.Rules, Rule{V6: v6, Pref: exceptions, To: route.Prefix, Table: r.Table})
				}
			}
		}
	}
}

// isSubnet reports whether a link of ours is in a subnet. With an exit node, Tailscale routes the subnets of all
// links into its tunnel. Such a route is a copy of ours, and not a network at the other end.
func (d *deriver) isSubnet(p netip.Prefix) bool {
	return slices.ContainsFunc(d.p.Links, func(l link.Link) bool {
		return slices.ContainsFunc(l.Addrs, func(a netip.Prefix) bool { return a.Masked() == p })
	})
}

// keepLAN plans exceptions from a rule whose table takes the host's own LAN: for the ports that nodes use among
// themselves, and for workloads on a LAN. All else goes where the VPN wants it.
func (d *deriver) keepLAN(r host.Rule) {
	if !movable(r) {
		return
	}
	taken := func(p netip.Prefix, dev string) bool {
		taker, ok := d.takes(r, p)
		return ok && taker.Dev != "" && taker.Dev != dev
	}
	keep := Rule{V6: r.V6, Pref: r.Pref - 1, Table: unix.RT_TABLE_MAIN}
	for _, lan := range d.l.OnLink {
		if !taken(lan, d.l.UnderlayDev) {
			continue
		}
		for port := range d.nodePorts() {
			to, from := keep, keep
			to.To, to.Dport, from.To, from.Sport = lan, port, lan, port
			d.p.Rules = append(d.p.Rules, to, from)
		}
	}
	for i := range d.v.Networks {
		n := &d.v.Networks[i]
		if !n.OnLAN() || n.Relayed() || !taken(n.Prefix, n.BridgeName()) {
			continue
		}
		for j := range d.v.Nodes {
			for _, b := range n.RoutedTo(&d.v.Nodes[j]) {
				if b.Network == n.Name {
					keep.To = b.Prefix.Masked()
					d.p.Rules = append(d.p.Rules, keep)
				}
			}
		}
	}
}

// nodePorts returns the ports that nodes use among themselves.
func (d *deriver) nodePorts() map[uint16]bool {
	ports := map[uint16]bool{}
	for i := range d.v.Nodes {
		n := &d.v.Nodes[i]
		ports[n.GossipPort], ports[n.SyncPort] = true, true
		for _, p := range n.TunnelPorts {
			ports[p] = true
		}
	}
	delete(ports, 0)
	return ports
}

// wideBits is the length of the longest route that a VPN has for whatever is there, such as 10.0.0.0/8.
const wideBits = 8

// lostNodes reports dead nodes outside the LAN whose packets a VPN's wide route takes from the underlay device. They
// get no exception, because the VPN may be the only way there. Encrypted nodes find one another through it.
func (d *deriver) lostNodes() {
	for i := range d.v.Nodes {
		n := &d.v.Nodes[i]
		addr := underlayOf(n)
		if n.State != state.Dead || n.Left || d.v.Encryption.Phase != state.PhaseOff || spec.Within(addr, d.l.OnLink) ||
			d.defaultRoute(addr.Is6()).Dev != d.l.UnderlayDev {
			continue
		}
		to := netip.PrefixFrom(addr, addr.BitLen())
		r, route, ok := d.taker(to)
		if !ok || route.Dev == "" || route.Dev == d.l.UnderlayDev || route.Prefix.Bits() > wideBits || !movable(r) {
			continue
		}
		d.problem("", n.ID, fmt.Sprintf("%s rule add pref %d to %s lookup main; or take that address out of the VPN's routes",
			ipCommand(r.V6), r.Pref-1, addr),
			"%s does not respond, and packets to its address %s leave by %s instead of %s: "+
				"routing rule %d selects the route %s in table %d", n.Name, addr, route.Dev, d.l.UnderlayDev, r.Pref, route.Prefix, r.Table)
	}
}

// taker returns the rule and the route by which another table than the main one decides about a prefix.
func (d *deriver) taker(p netip.Prefix) (host.Rule, host.Route, bool) {
	for _, r := range d.l.Routing.Rules {
		if r.V6 != p.Addr().Is6() || !r.General() {
			continue
		}
		if route, ok := d.takes(r, p); ok {
			return r, route, r.OwnTable()
		}
	}
	return host.Rule{}, host.Route{}, false
}
