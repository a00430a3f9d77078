package lb

import (
	"cmp"
	"maps"
	"net/netip"
	"reflect"
	"slices"

	"nodenet/internal/state"
	"nodenet/lb/filter"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// follow updates the index to another view and host, element by element. It reports false, and changes nothing, if
// rules differ or any service may: the caller builds a new index then.
func (ix *index) follow(v *state.View, l Local) (ops nft.Ops, stale staleFlows, ok bool) {
	c := v.Since(ix.view)
	if c.All || ix.env.shadows != (ix.shadowedAfter(c) > 0) || c.Networks && !sameButBlocks(ix.view, v) ||
		!reflect.DeepEqual(ix.env.l.settings(), l.settings()) {
		return ops, stale, false
	}
	for _, e := range c.Endpoints { // a service does not show that its endpoint is on another network
		if e.Old != nil && e.New != nil && ix.env.far[e.Old.Network] != ix.env.far[e.New.Network] {
			return ops, stale, false
		}
	}
	next := *ix.env
	next.l, next.own = l, l.own()
	if c.InNodes(state.NodeRest) {
		next.zones, next.card = zonesOf(v), cardMark(v, &l)
	}
	if c.InNodes(state.NodeBlocks | state.NodeRest) {
		next.blind = blindBlocks(v, &l)
	}
	if next.zones[l.Self] != next.zone {
		return ops, stale, false
	}
	var small []nft.SetOp
	if base := next.base(ix.base.Rev); !reflect.DeepEqual(base, ix.base) {
		was, is := ix.base.full().Tables, base.full().Tables // without services
		if !slices.EqualFunc(was, is, sameButElements) {
			return ops, stale, false
		}
		for i := range is {
			small = append(small, diffSets(&was[i], &is[i])...)
		}
		ix.base = base
	}
	var cs changeSet
	ix.setEnvironment(&next, v, c, &cs)
	ix.from.plug(l.Guests)
	ops, stale = ix.change(v, c, &cs)
	ix.setOps = append(ops.Sets, small...)
	ops.Sets = ix.setOps
	return ix.layout.follow(ops, func() []nft.TableSpec { return ix.outline().full().Tables }), stale, true
}

// settings returns l without what changes with blocks, nodes and machines.
func (l Local) settings() Local {
	l.Guests, l.StandIns, l.Gateways, l.NodeAddrs, l.Encryption.Remote = Guests{}, nil, nil, nil, nil
	l.Floating.Ports = nil
	l.Boundary = filter.Boundary{}
	l.Stale = false
	l.Unrecorded = false
	l.VIPBlocks = nil
	l.BridgeMACs = nil
	l.Bridges = slices.Clone(l.Bridges)
	for i := range l.Bridges {
		b := &l.Bridges[i]
		b.Own, b.Arrived, b.Left = nil, nil, nil
	}
	return l
}

// own returns the addresses behind this node's bridges.
func (l *Local) own() (out []netip.Prefix) {
	for _, b := range l.Bridges {
		if b.usable() {
			out = append(out, b.here()...)
		}
	}
	return out
}

// sameButBlocks reports whether the networks of two views differ at most in this node's blocks.
func sameButBlocks(old, v *state.View) bool {
	return old.Encryption == v.Encryption && old.DeviceRange == v.DeviceRange &&
		slices.EqualFunc(old.Networks, v.Networks, func(a, b state.NetworkView) bool {
			routers := slices.Equal(a.Routers(), b.Routers())
			a.Own = b.Own
			return routers && reflect.DeepEqual(a, b)
		})
}

// shift is what has another place in a new environment.
type shift struct {
	addrs []netip.Prefix        // came to this node, or left it
	nodes map[state.NodeID]bool // came to this node's zone or site, or left it
}

func (env *environment) shiftTo(next *environment, c *state.Changes) shift {
	s, a, b := shift{nodes: map[state.NodeID]bool{}}, &env.l, &next.l
	for i := range a.Bridges {
		x, y := &a.Bridges[i], &b.Bridges[i]
		s.addrs = slices.Concat(s.addrs, inOne(x.Own, y.Own), inOne(x.Arrived, y.Arrived), inOne(x.Left, y.Left))
	}
	for _, addr := range append(inOne(a.NodeAddrs, b.NodeAddrs), inOne(a.Gateways, b.Gateways)...) {
		s.addrs = append(s.addrs, host(addr))
	}
	if x, y := a.Encryption.Remote, b.Encryption.Remote; !maps.Equal(x, y) {
		for _, id := range inOne(slices.Collect(maps.Keys(x)), slices.Collect(maps.Keys(y))) {
			s.nodes[id] = true
		}
	}
	for _, x := range c.Members {
		if id := cmp.Or(x.New, x.Old).ID; env.zone != "" && (env.zones[id] == env.zone) != (next.zones[id] == env.zone) {
			s.nodes[id] = true
		}
	}
	return s
}

// inOne returns the items that only one of two lists has.
func inOne[T comparable](a, b []T) (out []T) {
	if slices.Equal(a, b) {
		return nil
	}
	in := map[T]uint8{}
	for i, list := range [][]T{a, b} {
		for _, x := range list {
			in[x] |= 1 << i
		}
	}
	for x, lists := range in {
		if lists != 0b11 {
			out = append(out, x)
		}
	}
	return out
}

func (s *shift) has(a netip.Addr) bool { return spec.Within(a, s.addrs) }

// affects reports whether the elements of a service may differ.
func (s *shift) affects(sv *state.ServiceView) bool {
	at := func(p state.Place) bool { return s.has(p.Addr) }
	for i := range sv.Backends {
		if b := &sv.Backends[i]; s.nodes[b.RunsOn()] || s.has(b.Addr) || slices.ContainsFunc(b.Others, at) {
			return true
		}
	}
	return sv.Outside == spec.PolicyLocal && len(s.addrs) > 0 || // see environment.members
		slices.ContainsFunc(sv.Addresses, s.has) || slices.ContainsFunc(sv.Shadows, at)
}

// setEnvironment replaces the environment. Elements that depend on the difference are taken away under the old one,
// and added under the new one. Services and nodes are still those of the old view.
func (ix *index) setEnvironment(next *environment, v *state.View, c *state.Changes, cs *changeSet) {
	old, s := ix.view, ix.env.shiftTo(next, c)
	shifted := len(s.addrs)+len(s.nodes) > 0
	if !shifted && !c.Networks && slices.Equal(ix.env.l.StandIns, next.l.StandIns) &&
		slices.Equal(ix.env.l.Floating.Ports, next.l.Floating.Ports) {
		*ix.env = *next
		return
	}
	var services []*state.ServiceView
	var nodes []*state.NodeView
	if shifted {
		for sv := range old.Services() {
			if s.affects(sv) {
				services = append(services, sv)
				ix.put(sv.Key(), nil, cs)
			}
		}
		for i := 0; next.gate.link != "" && i < len(old.Nodes); i++ { // see misleads
			if n := &old.Nodes[i]; s.nodes[n.ID] || slices.ContainsFunc(old.AddrsOf(n), s.has) {
				nodes = append(nodes, n)
				ix.pol.countNode(old, n, -1)
			}
		}
		ix.publish(new(serviceState), cs)
	}
	ix.put(floatingKey, nil, cs)
	ix.from.takeHost(old, -1)

	*ix.env = *next

	ix.from.takeHost(v, 1)
	ix.putBuiltIn(cs)
	for _, sv := range services {
		ix.put(sv.Key(), ix.env.service(old, sv), cs)
	}
	for _, n := range nodes {
		ix.pol.countNode(old, n, 1)
	}
	if shifted {
		ix.publish(ix.env.published(v), cs)
		ix.pol.markOwn(v, func(e *state.EndpointView) bool { return slices.ContainsFunc(e.Addrs, s.has) })
	}
}
