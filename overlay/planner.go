package overlay

import (
	"net/netip"
	"reflect"
	"slices"

	"nodenet/internal/state"
	"nodenet/overlay/host"
)

// Planner returns what Derive returns, at the cost of what changed since its last call. The zero value is ready. It
// is not safe for concurrent use.
type Planner struct {
	view  *state.View
	local Local
	plan  Plan
	ends  tunnelEnds

	guests  guestPorts
	ports   map[netip.Addr]string // of guests
	entries map[machine]int       // how many endpoints of a segment have a MAC; see hasEntry
}

// Plan returns the plan of a view. It shares its lists with earlier plans, and keeps l, which must not change.
func (pl *Planner) Plan(v *state.View, l Local) Plan {
	c := v.Since(pl.view)
	pl.view = nil // after a panic, the next call begins anew
	if c.All || !reflect.DeepEqual(l, pl.local) || pl.outdated(v, c) || c.InNodes(state.NodeBlocks) && !pl.patch(v, c) ||
		!pl.patchSegments(v, c) {
		pl.begin(v, l)
	}
	pl.view, pl.local, pl.plan.Rev = v, l, v.Rev
	return pl.plan
}

// begin derives the whole plan.
func (pl *Planner) begin(v *state.View, l Local) {
	pl.ends = tunnelEnds{}
	pl.plan = derive(v, l, v.Nodes, pl.ends)
	pl.guests = loneGuests(&l)
	pl.ports = pl.guests.ports(v, l.Self)
	pl.entries = map[machine]int{}
	for i := range v.Networks {
		if !v.Networks[i].Ethernet() {
			continue
		}
		for e := range v.EndpointsOn(v.Networks[i].Name) {
			if hasEntry(e, l.Self) {
				pl.entries[machine{e.Network, e.MAC}]++
			}
		}
	}
}

// outdated reports whether more may differ than the routes to blocks and the MACs of segments.
func (pl *Planner) outdated(v *state.View, c *state.Changes) bool {
	planned := func(e *state.EndpointView) bool {
		if e == nil {
			return false
		}
		n := v.Network(e.Network)
		if n == nil {
			return false
		}
		node := v.NodeByID(e.Owner)
		_, guest := pl.guests[machine{e.Network, e.MAC}]
		moved := func(a netip.Addr) bool { return hasMoved(node, a) }
		return e.Owner == pl.local.Self && (guest || n.PTP() || n.OnCard()) ||
			n.Ethernet() && (e.Lease || e.Leases()) && node != nil && slices.ContainsFunc(e.Addrs, moved)
	}
	hasGuest := func(s *state.ServiceView) bool {
		return s != nil && slices.ContainsFunc(s.Backends, func(b state.BackendOf) bool { return pl.ports[b.Addr] != "" })
	}
	ofGuests := func(x state.Change[state.ServiceView]) bool { return hasGuest(x.Old) || hasGuest(x.New) }
	besideOthers := slices.ContainsFunc(pl.local.Routing.Rules, host.Rule.OwnTable) // see keepLAN and lostNodes
	return c.Networks || c.Devices || c.InSites() || c.InNodes(state.NodeRest) || c.Nodes && besideOthers ||
		len(pl.ports) > 0 && slices.ContainsFunc(c.Services, ofGuests) ||
		slices.ContainsFunc(c.Endpoints, func(x state.Change[state.EndpointView]) bool { return planned(x.Old) || planned(x.New) })
}

// patch derives the plan for the changed nodes alone, as they were and as they are, and applies the difference. It
// reports false if that is not enough.
func (pl *Planner) patch(v *state.View, c *state.Changes) bool {
	if slices.ContainsFunc(v.Networks, func(n state.NetworkView) bool { return n.Ethernet() }) {
		return false
	}
	var before, after []state.NodeView
	for _, x := range c.Members {
		before, after = append(before, *x.Old), append(after, *x.New)
	}
	was, is := derive(v, pl.local, before, pl.ends), derive(v, pl.local, after, pl.ends)
	pl.plan.Routes = patched(pl.plan.Routes, was.Routes, is.Routes, compareRoutes)
	pl.plan.Neighbors = patched(pl.plan.Neighbors, was.Neighbors, is.Neighbors, compareNeighbors)
	was.Routes, was.Neighbors = is.Routes, is.Neighbors
	return was.equal(&is)
}

// patchSegments applies the changes of other nodes' MACs. It reports false if endpoints share one, since their order
// decides then.
func (pl *Planner) patchSegments(v *state.View, c *state.Changes) bool {
	var was, is []Neighbor
	shared := false
	count := func(list []Neighbor, e *state.EndpointView, by int) []Neighbor {
		if e == nil || !hasEntry(e, pl.local.Self) {
			return list
		}
		n := v.Network(e.Network)
		if n == nil || !n.Ethernet() {
			return list
		}
		m := machine{e.Network, e.MAC}
		shared = shared || max(pl.entries[m], pl.entries[m]+by) > 1
		pl.entries[m] += by
		if pl.entries[m] == 0 {
			delete(pl.entries, m)
		}
		_, tunnel := pl.plan.link(TunnelName(n.Name))
		_, bridge := pl.plan.link(n.BridgeName())
		if !tunnel || !bridge || !pl.ends[n.Name][e.Owner].IsValid() {
			return list
		}
		return append(list, segmentEntry(n, v.NodeByID(e.Owner), e))
	}
	for _, x := range c.Endpoints {
		was = count(was, x.Old, -1)
	}
	for _, x := range c.Endpoints {
		is = count(is, x.New, 1)
	}
	slices.SortFunc(was, compareNeighbors)
	slices.SortFunc(is, compareNeighbors)
	pl.plan.Neighbors = patched(pl.plan.Neighbors, was, is, compareNeighbors)
	return !shared
}

// patched returns a list with the difference between two others. All are sorted, and none is changed.
func patched[T comparable](list, was, is []T, order func(a, b T) int) []T {
	gone, added := differences(was, is, order)
	if len(gone) > 0 {
		set := setOf(gone)
		list = slices.DeleteFunc(slices.Clone(list), func(x T) bool { return set[x] })
	}
	if len(added) == 0 {
		return list
	}
	out := make([]T, 0, len(list)+len(added))
	for _, x := range added {
		i, _ := slices.BinarySearchFunc(list, x, order)
		out, list = append(append(out, list[:i]...), x), list[i:]
	}
	return append(out, list...)
}
