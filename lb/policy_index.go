package lb

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// policyIndex keeps the sets of policies so that a change costs what changed.
//
//	an endpoint comes or goes   an element for each class of this node that admits it,
//	                            and three if it is this node's and a policy selects it
//	a new group                 a comparison with each class
//	a new class                 a comparison with each group, an element for each endpoint that it admits
//	a policy changes            an update of this node's endpoints in its namespace
//
// Endpoints of other nodes that no class admits have no elements.
//
// It is not safe for concurrent use.
type policyIndex struct {
	env *environment

	policies map[string][]*spec.Policy // by namespace, sorted by key
	addrs    map[netip.Addr]*address
	groups   map[string]*group
	classes  [len(spec.Directions)]map[string]*policyClass // by text
	nodes    map[netip.Addr]int                            // how many nodes have an address; see countNode

	aliases map[netip.Addr]netip.Addr // the backends that they stand for; see site.go

	flat []netip.Prefix // networks whose bridge has no address to lift packets to

	dirty     map[netip.Addr]struct{}   // addresses to update
	idle      map[*policyClass]struct{} // that may have lost their last endpoint
	live      *liveSets
	ports     map[allowed]portsUse
	numbers   map[uint32]bool         // that classes and sets of ports have
	uncovered map[netip.Addr]struct{} // isolated, but not on their own bridge
}

// newPolicyIndex derives everything. It puts its elements into live.
func newPolicyIndex(v *state.View, env *environment, live *liveSets) *policyIndex {
	ix := &policyIndex{
		env: env, live: live, policies: make(map[string][]*spec.Policy), addrs: make(map[netip.Addr]*address),
		groups: make(map[string]*group), nodes: make(map[netip.Addr]int),
		dirty: make(map[netip.Addr]struct{}), idle: make(map[*policyClass]struct{}), ports: make(map[allowed]portsUse),
		numbers: make(map[uint32]bool), uncovered: make(map[netip.Addr]struct{}),
	}
	for i := range v.Networks {
		if v.Networks[i].NoGateway {
			ix.flat = append(ix.flat, v.Networks[i].Ranges()...)
		}
	}
	for d := range ix.classes {
		ix.classes[d] = make(map[string]*policyClass)
	}
	for _, p := range v.Policies {
		ix.policies[p.Namespace] = append(ix.policies[p.Namespace], p)
	}
	for i := range v.Nodes {
		ix.countNode(v, &v.Nodes[i], 1)
		ix.countBlocks(v, &v.Nodes[i], 1)
	}
	ix.setListen(v)
	ix.setEntries(v)
	ix.setDevices(v)
	ix.setAliases(v)
	for e := range v.Endpoints() {
		ix.addEndpoint(e)
	}
	ix.updateDirty()
	return ix
}

// change updates the index from one view to another that differs by c.
func (ix *policyIndex) change(old, v *state.View, c *state.Changes) {
	for _, x := range c.Members {
		ix.countNode(old, x.Old, -1)
		ix.countNode(v, x.New, 1)
		ix.countBlocks(old, x.Old, -1)
	}
	for _, x := range c.Members { // afterwards: a block of another size may have the same key
		ix.countBlocks(v, x.New, 1)
	}
	if c.InNodes(state.NodeRest) {
		ix.setListen(v)
		ix.setEntries(v)
	}
	if c.Devices || c.Ingress || c.Trust || c.InSites() || c.InNodes(state.NodeBlocks|state.NodeRest) {
		ix.setDevices(v)
	}
	if c.InSites() {
		ix.setAliases(v)
	}
	ix.setPolicies(v, c.Policies)
	for _, x := range c.Endpoints {
		if x.Old != nil {
			ix.removeEndpoint(x.Old)
		}
		if x.New != nil {
			ix.addEndpoint(x.New)
		}
	}
	ix.updateDirty()
}

// counts returns the number of isolated addresses of this node's endpoints, and
// of their classes.
func (ix *policyIndex) counts() (isolated, classes int) {
	return len(ix.live[setPoliced][nft.V4].now) + len(ix.live[setPoliced][nft.V6].now),
		len(ix.classes[spec.Ingress]) + len(ix.classes[spec.Egress])
}

// counted reports whether policies can be about an endpoint: it has an address of
// its own, which is valid on this node.
func (ix *policyIndex) counted(e *state.EndpointView) bool {
	return e.Refused == "" && e.Mode != "host" && (e.Owner == ix.env.l.Self || !ix.env.far[e.Network])
}

func (ix *policyIndex) addEndpoint(e *state.EndpointView) {
	if !ix.counted(e) {
		return
	}
	for _, a := range e.Addrs {
		x := ix.addrs[a]
		if x == nil {
			x = &address{}
			ix.addrs[a] = x
		}
		x.holders = append(x.holders, e)
		slices.SortFunc(x.holders, compareHolders)
		ix.dirty[a] = struct{}{}
	}
}

func (ix *policyIndex) removeEndpoint(e *state.EndpointView) {
	for _, a := range e.Addrs {
		if x := ix.addrs[a]; x != nil {
			x.holders = slices.DeleteFunc(x.holders,
				func(o *state.EndpointView) bool { return compareHolders(o, e) == 0 })
			ix.dirty[a] = struct{}{}
		}
	}
}

func compareHolders(a, b *state.EndpointView) int {
	return cmp.Or(cmp.Compare(a.Owner, b.Owner), cmp.Compare(a.ID, b.ID))
}

// setPolicies replaces policies, and marks this node's addresses in their namespaces.
func (ix *policyIndex) setPolicies(v *state.View, changes []state.Change[spec.Policy]) {
	if len(changes) == 0 {
		return
	}
	namespaces := make(map[string]bool)
	for _, x := range changes {
		p := cmp.Or(x.New, x.Old)
		namespaces[p.Namespace] = true
		list := ix.policies[p.Namespace]
		i, found := slices.BinarySearchFunc(list, p, func(a, b *spec.Policy) int { return strings.Compare(a.Name, b.Name) })
		if found {
			list = slices.Delete(list, i, i+1)
		}
		if x.New != nil {
			list = slices.Insert(list, i, x.New)
		}
		ix.policies[p.Namespace] = list
		if len(list) == 0 {
			delete(ix.policies, p.Namespace)
		}
	}
	ix.markOwn(v, func(e *state.EndpointView) bool { return namespaces[e.Namespace] })
}

// markOwn marks the addresses of some of this node's endpoints.
func (ix *policyIndex) markOwn(v *state.View, which func(*state.EndpointView) bool) {
	for e := range v.EndpointsOf(ix.env.l.Self) {
		if which(e) {
			for _, a := range e.Addrs {
				ix.dirty[a] = struct{}{}
			}
		}
	}
}

// countNode adds d to the elements of a node, which may be nil. The set has all its addresses: a client with the
// address of a node at another site must be masqueraded too. Policies take it for no node.
func (ix *policyIndex) countNode(v *state.View, n *state.NodeView, d int) {
	if n == nil {
		return
	}
	ix.countNodeMACs(v, n, d)
	for _, t := range daemons(n) {
		ix.live.count(setDaemons, t.Addr, keyTarget(t), "", d)
	}
	for _, a := range v.AddrsOf(n) {
		ix.live.count(setNodes, a, nft.Key(nil).Addr(a), "", d)
		if ix.env.misleads(n.ID, a) {
			continue
		}
		ix.dirty[a] = struct{}{}
		ix.nodes[a] += d
		if ix.nodes[a] == 0 {
			delete(ix.nodes, a)
		}
	}
}

// warnings are about endpoints that policies cover in part only.
func (ix *policyIndex) warnings() []string {
	if len(ix.uncovered) == 0 {
		return nil
	}
	first := slices.MinFunc(slices.Collect(maps.Keys(ix.uncovered)), netip.Addr.Compare)
	return []string{fmt.Sprintf("policies: %d endpoints, among them %s, are on no bridge of this node that has an "+
		"address: no policy applies to what neighbours on the same bridge send", len(ix.uncovered), first)}
}
