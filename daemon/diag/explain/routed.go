package explain

import (
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/internal/placement"
	"nodenet/internal/state"
)

// externals has a step for each of some addresses that ARP, routers or a provider bring to the cluster. The other steps
// begin at a node, and prove nothing about the path to it. floating are the states of those with one owner.
func externals(v *state.View, floating []api.Announcement, addrs ...netip.Addr) (steps []api.Check) {
	for _, x := range placement.ExternalAddrs(v) {
		if x.Method == placement.ByARP || !slices.Contains(addrs, x.Addr) {
			continue
		}
		steps = append(steps, routeOf(v, &x))
		floating = slices.DeleteFunc(slices.Clone(floating), func(a api.Announcement) bool {
			return a.Addr == x.Addr && (x.Method == placement.ByBGP || a.Problem == "")
		})
	}
	for _, a := range floating {
		steps = append(steps, announced(&a))
	}
	return steps
}

func routeOf(v *state.View, x *placement.ExternalAddr) api.Check {
	var names []string
	for _, id := range x.Nodes {
		names = append(names, v.NodeName(id))
	}
	slices.Sort(names)
	switch {
	case x.Method == placement.ByStatic:
		return skip("external", "no node announces %s: outside clients need a static route, which cannot be checked", x.Addr)
	case len(names) == 0:
		return fail("external", "see `nodectl announcements`", "no node announces %s: %s", x.Addr, x.Why)
	case x.Method == placement.ByProvider:
		return ok("external", "%s is elected to get %s from the cloud provider", names[0], x.Addr)
	case !v.NodeByID(x.Nodes[0]).Speaker.Up(x.Addr):
		return fail("external", "see `nodectl status` on "+names[0], "no router learns %s: no BGP session is up on %s",
			x.Addr, some(names))
	}
	return ok("external", "BGP announces %s from %s; the routers' filters are not checked", x.Addr, some(names))
}

// entersElsewhere returns a node that attracts an external address, if this one does not; otherwise "".
func entersElsewhere(v *state.View, a netip.Addr) string {
	for _, x := range placement.ExternalAddrs(v) {
		if x.Addr == a && len(x.Nodes) > 0 && !slices.Contains(x.Nodes, v.Self) {
			return v.NodeName(x.Nodes[0])
		}
	}
	return ""
}
