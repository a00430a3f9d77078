package lb

import (
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"nodenet/internal/state"
	"nodenet/lb/nft"
)

// index is a Table in a form in which a change of one service costs what its own
// backends cost, however many other services there are: the state of each service,
// and counts of what several share. It also has the order of slots in the
// kernel, which depends on the past.
//
// An index is changed before the kernel is, and is dropped when that fails.
// It is not safe for concurrent use.
type index struct {
	env     *environment
	view    *state.View
	base    Table
	states  map[string]*serviceState // by service
	pub     *serviceState
	pol     *policyIndex
	from    *origins
	outside outsiders

	// owners are the frontends declared for a port, sorted by name; the first one
	// owns it. Of node ports the address is anyOf their version.
	owners    map[Target][]*Frontend
	contested map[Target]bool        // ports that several services declare
	ranges    map[Target][]*Frontend // frontends of port ranges, by address and protocol
	ports     map[Target]*Frontend   // as the kernel has them: the owners, with slots in its order
	made      chainset
	uses      chainUses
	live      *liveSets // what services share, and policies
	layout    *layout   // of the kernel; set by LB.plan

	setOps  []nft.SetOp         // of the newest change, also for sets that the kernel lacks
	changed bool                // since newIndex
	touched map[Target]struct{} // ports of the newest change

	services, backends int
	shadowed           int             // see countShadowed
	warned             map[string]bool // services with warnings
}

// Derive returns what this node programs for a view, without regard to earlier slots.
func Derive(v *state.View, l Local) Table { return newIndex(v, l, slots{}).table() }

// newIndex looks at everything. Every backend gets the slot that it has, so that
// one more or less moves no other.
func newIndex(v *state.View, l Local, had slots) *index {
	env := newEnvironment(v, l)
	n := v.NumServices()
	ix := &index{
		env: env, view: v, base: env.base(v.Rev), pub: new(serviceState), states: make(map[string]*serviceState, n),
		owners: make(map[Target][]*Frontend, n), contested: make(map[Target]bool), ranges: make(map[Target][]*Frontend),
		ports: make(map[Target]*Frontend, n),
		made:  newChainset().with(had.made), uses: chainUses{}, live: newLiveSets(), warned: make(map[string]bool),
		shadowed: countShadowed(v),
	}
	var cs changeSet
	for s := range v.Services() {
		ix.put(s.Key(), env.service(v, s), &cs)
	}
	ix.putBuiltIn(&cs)
	ix.publish(env.published(v), &cs)
	for k, c := range ix.owners {
		s := ix.owner(c)
		if s == nil {
			continue
		}
		if was := had.ports[k]; was != nil {
			placed := *s
			placed.Backends = s.place(was.Backends)
			s = &placed
		}
		ix.ports[k] = s
		ix.made.need(s)
		ix.uses.count(s, 1)
	}
	for k := range had.ports {
		if ix.ports[k] == nil { // as in settle
			ix.made = ix.uses.chains()
			break
		}
	}
	ix.pol = newPolicyIndex(v, env, ix.live)
	ix.from = newOrigins(v, env, ix.live)
	ix.live.settle(new(elements), new(elements))
	return ix
}

// put replaces the state of a service; nil: it is gone.
func (ix *index) put(name string, p *serviceState, cs *changeSet) {
	if old := ix.states[name]; old != nil {
		ix.count(old, -1)
		for i := range old.frontends {
			ix.removeOwner(&old.frontends[i], cs)
		}
		delete(ix.states, name)
		delete(ix.warned, name)
	}
	if p == nil {
		return
	}
	ix.states[name] = p
	ix.count(p, 1)
	for i := range p.frontends {
		ix.addOwner(&p.frontends[i], cs)
	}
	if len(p.warnings) > 0 {
		ix.warned[name] = true
	}
}

// putBuiltIn puts the frontends that belong to no service.
func (ix *index) putBuiltIn(cs *changeSet) {
	ix.put("", ix.env.standIns(), cs)
	ix.put(floatingKey, ix.env.floating(), cs)
}

// publish makes p what is published.
func (ix *index) publish(p *serviceState, cs *changeSet) {
	ix.count(ix.pub, -1)
	ix.count(p, 1)
	if !cs.publishes {
		cs.publishes, cs.wasPublished = true, ix.pub.publishes
	}
	ix.pub = p
}

// count adds or takes away what a service shares with others.
func (ix *index) count(p *serviceState, d int) {
	ix.outside.count(ix.env, p, d)
	for _, a := range p.vips {
		ix.live.count(setVIPs, a, nft.Key(nil).Addr(a), "", d)
	}
	for _, a := range slices.Concat(p.externals, p.aliases) {
		ix.live.count(setExternal, a, nft.Key(nil).Addr(a), "", d)
	}
	for _, a := range p.reserved {
		ix.live.count(setReserved, a, nft.Key(nil).Addr(a), "", d)
	}
	for _, x := range p.sticky {
		ix.live.count(setIDs, x.Addr, keyTarget(x), backendID(netip.AddrPortFrom(x.Addr, x.Port)).elem(), d)
	}
	for _, e := range p.needs {
		ix.live[e.set][e.version].count(e.Elem, d)
	}
	if len(p.vips) > 0 {
		ix.services += d
	}
	ix.backends += d * p.backends
	for _, p := range p.publishes {
		if anyAddr(p.HostAddr) {
			ix.live.count(setPublishAny, p.HostAddr, nft.Key(nil).Proto(p.Proto).Port(p.HostPort), nft.KeyAddrPort(p.Target), d)
		} else {
			ix.live.count(setPublish, p.HostAddr, keyTarget(p.at()), nft.KeyAddrPort(p.Target), d)
		}
	}
	for _, x := range p.targets {
		switch {
		case ix.env.isLocal(x.Addr):
			ix.live.count(setHairpin, x.Addr, nft.Key(nil).Addr(x.Addr).Addr(x.Addr), "", d)
			if mac := ix.env.bridgeOf(x.Addr); mac != [6]byte{} {
				ix.live.count(setBackends, x.Addr, keyTarget(x.Target), string(nft.Key(nil).Ether(mac)), d)
				ix.live.count(setSenders, x.Addr, nft.Key(nil).Addr(x.Addr), string(nft.Key(nil).Ether(mac)), d)
			}
		case x.host:
			ix.live.count(setRemote, x.Addr, keyTarget(x.Target), "", d)
		}
	}
}

func (ix *index) addOwner(s *Frontend, cs *changeSet) {
	k := s.target()
	c := ix.owners[k]
	i := len(c)
	for i > 0 && strings.Compare(c[i-1].Name, s.Name) > 0 {
		i--
	}
	ix.owners[k] = slices.Insert(c, i, s)
	if s.Last != 0 {
		ix.ranges[s.rangeKey()] = append(ix.ranges[s.rangeKey()], s)
	}
	ix.ownersChanged(s, cs)
}

func (ix *index) removeOwner(s *Frontend, cs *changeSet) {
	remove := func(lists map[Target][]*Frontend, k Target) {
		lists[k] = slices.DeleteFunc(lists[k], func(o *Frontend) bool { return o == s })
		if len(lists[k]) == 0 {
			delete(lists, k)
		}
	}
	remove(ix.owners, s.target())
	if s.Last != 0 {
		remove(ix.ranges, s.rangeKey())
	}
	ix.ownersChanged(s, cs)
}

// ownersChanged notes that a frontend of a port came or went.
func (ix *index) ownersChanged(s *Frontend, cs *changeSet) {
	k := s.target()
	cs.touch(k)
	if len(ix.owners[k]) > 1 {
		ix.contested[k] = true
	} else {
		delete(ix.contested, k)
	}
	// Ranges on the address may win or lose by a range, or by the first port of one.
	ranges := ix.ranges[s.rangeKey()]
	if s.Last != 0 || slices.ContainsFunc(ranges, func(o *Frontend) bool { return o.target() == k }) {
		for _, o := range ranges {
			cs.touch(o.target())
		}
	}
}

// owner returns the frontend that gets a port; nil: none.
func (ix *index) owner(c []*Frontend) *Frontend {
	if len(c) == 0 || ix.lost(c[0]) {
		return nil
	}
	return c[0]
}

// change updates the index to a view that differs by c. It returns the
// transaction that does the same in the kernel, and the flows that become stale.
// Its cost is that of the services in c.
func (ix *index) change(v *state.View, c *state.Changes, cs *changeSet) (nft.Ops, staleFlows) {
	old := ix.view
	ix.view, ix.base.Rev, ix.shadowed = v, v.Rev, ix.shadowedAfter(c)
	for _, s := range c.Services {
		if s.New == nil {
			ix.put(s.Old.Key(), nil, cs)
		} else {
			ix.put(s.New.Key(), ix.env.service(v, s.New), cs)
		}
	}
	if c.Publishes {
		ix.publish(ix.env.published(v), cs)
	}
	ix.pol.change(old, v, c)
	for _, x := range c.Endpoints {
		ix.from.replace(x.Old, x.New)
		ix.from.station(x.Old, -1)
		ix.from.station(x.New, 1)
	}
	return ix.settle(cs)
}

// warnings returns all warnings in order. It costs what the services with warnings
// and the contested ports cost.
func (ix *index) warnings() (out []string) {
	for _, name := range slices.Sorted(maps.Keys(ix.warned)) {
		out = append(out, ix.states[name].warnings...)
	}
	out = append(out, ix.pub.warnings...)
	// Those of virtual addresses first.
	keys := slices.SortedFunc(maps.Keys(ix.contested), func(x, y Target) int {
		if anyAddr(x.Addr) != anyAddr(y.Addr) {
			return map[bool]int{true: 1, false: -1}[anyAddr(x.Addr)]
		}
		return compareTarget(x, y)
	})
	told := make(map[string]bool) // both IP versions have the same one
	for _, k := range keys {
		for _, loser := range ix.owners[k][1:] {
			if w := taken(ix.owners[k][0], loser); !told[w] {
				told[w] = true
				out = append(out, w)
			}
		}
	}
	return append(out, ix.overlapping()...)
}

// table returns the index as a Table with the slots in the kernel's order. It
// costs a walk over everything.
func (ix *index) table() Table {
	t := ix.base
	t.services, t.backends = ix.services, ix.backends
	t.made = ix.made
	for _, s := range ix.ports {
		t.Frontends = append(t.Frontends, *s)
	}
	slices.SortFunc(t.Frontends, compareFrontend)
	t.Publishes, t.Loopback = ix.pub.publishes, ix.pub.loopback
	t.Warnings = ix.warnings()
	t.elems = *ix.live.elements()
	return t
}

// outline is the table without what services change: enough to find its chains.
func (ix *index) outline() Table {
	t := ix.base
	t.made = ix.made
	return t
}

// agrees compares the index with one from scratch and names what differs;
// empty: nothing.
func (ix *index) agrees() string {
	have := ix.table()
	fresh := newIndex(ix.view, ix.env.l, ix.slots())
	want := fresh.table()
	switch {
	case !slices.EqualFunc(have.Frontends, want.Frontends, equalFrontend):
		return "services"
	case !reflect.DeepEqual(ix.base, fresh.base):
		return "networks"
	case !reflect.DeepEqual(have.elems, want.elems):
		return "addresses, targets or policies"
	case !slices.Equal(have.Publishes, want.Publishes) || !slices.Equal(have.Loopback, want.Loopback):
		return "published ports"
	case have.services != want.services || have.backends != want.backends:
		return "counts"
	case !slices.Equal(have.Warnings, want.Warnings):
		return "warnings"
	}
	return ""
}

func equalFrontend(a, b Frontend) bool {
	return a.Name == b.Name && compareFrontend(a, b) == 0 && a.Last == b.Last && a.class() == b.class() &&
		a.Affinity == b.Affinity && a.Vacant == b.Vacant &&
		slices.Equal(a.Backends, b.Backends) && slices.Equal(a.Sources, b.Sources) &&
		slices.Equal(a.HostAddrs, b.HostAddrs) &&
		slices.Equal(a.Lasting, b.Lasting)
}
