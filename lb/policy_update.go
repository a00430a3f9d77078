package lb

import (
	"net/netip"

	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// address is one that endpoints have.
type address struct {
	holders []*state.EndpointView // sorted by owner, ID; the first has it
	group   *group                // of the first holder; nil: there is none
	class   [len(spec.Directions)]*policyClass
	elems   []policyElem // that it has in the kernel
}

// updateDirty updates the dirty addresses until none is left. A class that comes
// or goes makes the addresses dirty that it admits.
func (ix *policyIndex) updateDirty() {
	for len(ix.dirty) > 0 {
		for len(ix.dirty) > 0 {
			dirty := ix.dirty
			ix.dirty = make(map[netip.Addr]struct{}) // an emptied map keeps its size, and is slow to walk
			for a := range dirty {
				ix.update(a)
			}
		}
		for c := range ix.idle {
			if c.used == 0 {
				delete(ix.classes[c.dir], c.text)
				ix.removeClass(c)
			}
		}
		clear(ix.idle)
	}
}

// update derives the group, the classes and the elements of an address again.
func (ix *policyIndex) update(a netip.Addr) {
	x := ix.addrs[a]
	node := ix.nodes[a] > 0
	if x == nil {
		x = &address{}
		ix.addrs[a] = x
	}
	var first *state.EndpointView
	if len(x.holders) > 0 {
		first = x.holders[0]
	}
	ix.regroup(a, x, first)
	ix.classify(x, first)

	var elems []policyElem
	add := func(set setID, k nft.Key, val nft.Key, ports allowed) {
		elems = append(elems, policyElem{nft.Elem{Key: string(k), Val: string(val)}, set, ports})
	}
	for _, d := range spec.Directions {
		if c := x.class[d]; c != nil {
			add(setSelectedIn+setID(d), nft.Key(nil).Addr(a), nft.Key(nil).Host(c.number), "")
		}
	}
	delete(ix.uncovered, a)
	if x.class[spec.Ingress] != nil || x.class[spec.Egress] != nil {
		flat := spec.Within(a, ix.flat)
		if m := ix.env.bridgeOf(a); m != [6]byte{} && !flat {
			add(setPoliced, nft.Key(nil).Addr(a), nft.Key(nil).Ether(m), "")
			if mac, ok := parseMAC(first.MAC); ok {
				add(setPolicedMACs, nft.Key(nil).Ether(mac), nil, "")
			}
		} else if first.Kind != state.EndpointDevice && !first.Pending() { // all packets of a device are routed
			ix.uncovered[a] = struct{}{}
		}
	}
	admit := func(c *policyClass) {
		ok := c.nodes
		if !node {
			ok = ""
		}
		if x.group != nil {
			ok = ok.and(c.known[x.group]).and(c.namedPorts(x.group, a))
		}
		if c.within != nil {
			ok = ok.within(c.within.allows(a, x.group, node))
		}
		if ok == "" {
			return
		}
		ok = ok.and(at(c.nets, a))
		add(setPeersIn+setID(c.dir), nft.Key(nil).Host(c.number).Addr(a), nft.Key(nil).Host(ix.countPorts(ok, 1)), ok)
	}
	backend, alias := ix.aliases[a]
	if alias { // also without ports, or the alias would count as a part of 0.0.0.0/0
		for _, c := range ix.classes[spec.Egress] {
			ok := at(c.nets, backend)
			add(setPeersOut, nft.Key(nil).Host(c.number).Addr(a), nft.Key(nil).Host(ix.countPorts(ok, 1)), ok)
		}
	} else if node {
		for d := range ix.classes {
			for _, c := range ix.classes[d] {
				admit(c)
			}
		}
	} else if x.group != nil {
		for c := range x.group.classes {
			admit(c)
		}
	}
	set := func(id setID) *liveSet {
		if id == setPolicedMACs { // one for both IP versions
			return &ix.live[id][nft.V4]
		}
		return &ix.live[id][nft.VersionOf(a)]
	}
	for _, e := range x.elems {
		set(e.set).count(e.Elem, -1)
		ix.countPorts(e.ports, -1)
	}
	for _, e := range elems {
		set(e.set).count(e.Elem, 1)
	}
	x.elems = elems
	if first == nil && !node && !alias {
		delete(ix.addrs, a)
	}
}

// regroup finds the group of the endpoint that has an address.
func (ix *policyIndex) regroup(a netip.Addr, x *address, first *state.EndpointView) {
	var now *group
	if first != nil {
		k := groupKey(first.Endpoint)
		if now = ix.groups[k]; now == nil {
			now = &group{sample: first.Endpoint, addrs: make(map[netip.Addr]struct{}),
				classes: make(map[*policyClass]struct{})}
			ix.groups[k] = now
			for d := range ix.classes {
				for _, c := range ix.classes[d] {
					c.admits(now)
				}
			}
		}
	}
	if now == x.group {
		return
	}
	if was := x.group; was != nil {
		if delete(was.addrs, a); len(was.addrs) == 0 {
			delete(ix.groups, groupKey(was.sample))
			for c := range was.classes {
				delete(c.known, was)
			}
		}
	}
	if x.group = now; now != nil {
		now.addrs[a] = struct{}{}
	}
}

// classify finds the classes of the endpoint that has an address, if it is this
// node's.
func (ix *policyIndex) classify(x *address, first *state.EndpointView) {
	ns := ""
	if first != nil && first.Owner == ix.env.l.Self {
		ns = first.Namespace
	}
	for _, d := range spec.Directions {
		var now *policyClass
		if ns != "" {
			now = ix.classOf(d, first.Endpoint)
		}
		if was := x.class[d]; was != now {
			if was != nil {
				if was.used--; was.used == 0 {
					ix.idle[was] = struct{}{}
				}
			}
			if now != nil {
				now.used++
			}
			x.class[d] = now
		}
	}
}

// classOf returns the class of an endpoint in a direction; nil: not isolated.
func (ix *policyIndex) classOf(d spec.Direction, e *state.Endpoint) *policyClass {
	is := e.IsolationBy(ix.policies[e.Namespace], d)
	if !is.Any() {
		return nil
	}
	if d == spec.Ingress {
		for i, p := range is.Stored {
			is.Stored[i] = p.WithIngressPorts(e.Ports)
		}
	}
	of := is.Stored
	if is.Label != nil {
		of = []*spec.Policy{is.Label}
	}
	text := classText(d, of)
	both := is.Label != nil && is.ByStored()
	if both {
		text += "\nwithin\n" + classText(d, is.Stored)
	}
	c := ix.classes[d][text]
	if c == nil {
		c = newClass(d, text, of)
		if both {
			c.within = newClass(d, "", is.Stored)
		}
		c.number = ix.number(d.String(), text)
		ix.classes[d][text] = c
		ix.addClass(c)
	}
	return c
}

// addClass compares a new class with all groups and nodes.
func (ix *policyIndex) addClass(c *policyClass) {
	for _, g := range ix.groups {
		if c.admits(g) {
			for a := range g.addrs {
				ix.dirty[a] = struct{}{}
			}
		}
	}
	ix.countNets(c, 1)
}

// removeClass removes a class without endpoints.
func (ix *policyIndex) removeClass(c *policyClass) {
	for g := range c.known {
		delete(g.classes, c)
		for a := range g.addrs {
			ix.dirty[a] = struct{}{}
		}
	}
	ix.countNets(c, -1)
	delete(ix.numbers, c.number)
}

// countNets adds the elements of a class's networks, or removes them. The addresses
// of nodes are updated if the class admits nodes.
func (ix *policyIndex) countNets(c *policyClass, d int) {
	for _, s := range c.nets {
		ix.live[setNetsIn+setID(c.dir)][nft.VersionOf(s.first)].count(nft.Elem{
			Key: string(nft.Key(nil).Host(c.number).Addr(s.first)), End: string(nft.Key(nil).Host(c.number).Addr(s.last)),
			Val: string(nft.Key(nil).Host(ix.countPorts(s.allowed, d)))}, d)
	}
	for a := range ix.aliases {
		ix.dirty[a] = struct{}{}
	}
	if c.nodes != "" {
		for a := range ix.nodes {
			ix.dirty[a] = struct{}{}
		}
	}
}
