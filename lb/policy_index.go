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
	nodes    map[netip.Addr]bool                           // addresses of the nodes; false: it means another machine here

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
		groups: make(map[string]*group),
		dirty:  make(map[netip.Addr]struct{}), idle: make(map[*policyClass]struct{}), ports: make(map[allowed]portsUse),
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
	ix.setNodes(v)
	for e := range v.Endpoints() {
		ix.addEndpoint(e)
	}
	ix.updateDirty()
	return ix
}

// change updates the index to a view that differs by c.
func (ix *policyIndex) change(v *state.View, c *state.Changes) {
	if c.Nodes {
		ix.setNodes(v)
	}
	ix.setPolicies(c.Policies)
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
func (ix *policyIndex) setPolicies(changes []state.Change[spec.Policy]) {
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
	for a, x := range ix.addrs {
		if namespaces[x.local] {
			ix.dirty[a] = struct{}{}
		}
	}
}

// setNodes updates the addresses of the nodes. The set has all of them: a client with the address of a node at another
// site must be masqueraded too. Policies take it for no node.
func (ix *policyIndex) setNodes(v *state.View) {
	ix.setDaemons(v)
	ix.setEntries(v)
	ix.setDevices(v)
	now := make(map[netip.Addr]bool)
	for i := range v.Nodes {
		for _, a := range v.AddrsOf(&v.Nodes[i]) {
			now[a] = now[a] || !ix.env.misleads(v.Nodes[i].ID, a)
		}
	}
	count := func(of, without map[netip.Addr]bool, d int) {
		for a, node := range of {
			if node != without[a] {
				ix.dirty[a] = struct{}{}
			}
			if _, stays := without[a]; !stays {
				ix.live.count(setNodes, a, nft.Key(nil).Addr(a), "", d)
			}
		}
	}
	count(ix.nodes, now, -1)
	count(now, ix.nodes, 1)
	ix.nodes = now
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
