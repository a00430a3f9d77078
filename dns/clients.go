package dns

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/cluster"
	"nodenet/dns/plugin/packed"
	"nodenet/dns/precedence"
	"nodenet/internal/state"
)

// searchLabel on an endpoint, with the value off, leaves its questions as they
// are.
const searchLabel = "nodenet.io/dns-search"

// clientIndex maps addresses to their workloads: the namespace whose search path
// completes the questions, and the distance. It comes from the cluster's records;
// nothing is guessed from packets. Immutable: it changes with the view
// that the zones are of, and versions share what did not change.
type clientIndex struct {
	view     *state.View
	resolver []netip.Addr // of this node: the host's own questions to it come from the same address
	shards   [clientShards]map[netip.Addr]clientInfo
	near     map[state.NodeID]uint8 // other nodes are far
	local    map[string]bool        // networks whose addresses mean something on their node only
	noSearch map[string]bool        // networks with `search off`
	varying  map[string]int         // names of containers; see containers.go

	// These are for the table of precedence; see owners.go.
	zone        string
	cluster     *cluster.Cluster // nil: no directive serves the zone
	owners      *precedence.Index
	onBridge    func(netip.Addr) bool // nil: there is no Docker
	undescribed int                   // containers of this node
}

// clientShards is how many parts an index is copied in when it changes.
const clientShards = 256

// clientInfo describes one address.
type clientInfo struct {
	ns    string       // "": in none, or in several
	asIs  bool         // its questions are not completed
	node  state.NodeID // "": several nodes have the address
	of    []*state.EndpointView
	first *state.EndpointView // of those that ns is of
}

// clientsOf derives the index of a view from an older one, or from scratch when that
// is nil or belongs to other tables.
func clientsOf(old *clientIndex, v *state.View, resolver []netip.Addr) *clientIndex {
	c := &clientIndex{view: v, resolver: resolver, local: map[string]bool{}, noSearch: map[string]bool{}}
	for i := range v.Networks {
		n := &v.Networks[i]
		c.local[n.Name], c.noSearch[n.Name] = n.Local(), n.NoSearch
	}
	d := clientChange{clientIndex: c, owned: make(map[uint8]bool)}
	var diff *state.Changes
	if old != nil && slices.Equal(old.resolver, resolver) {
		diff = v.Since(old.view)
	}
	if diff == nil || diff.InNodes(state.NodeRest) {
		c.near = nearNodes(v)
	} else {
		c.near = old.near
	}
	if diff == nil || diff.All || !maps.Equal(c.local, old.local) || !maps.Equal(c.noSearch, old.noSearch) {
		for e := range v.Endpoints() {
			d.endpoint(e, true)
		}
		return c
	}
	c.shards, c.varying = old.shards, old.varying
	c.undescribed = old.undescribed
	for _, p := range diff.Endpoints {
		if p.Old != nil {
			d.endpoint(p.Old, false)
		}
		if p.New != nil {
			d.endpoint(p.New, true)
		}
	}
	return c
}

// nearNodes ranks the nodes that are not far.
func nearNodes(v *state.View) map[state.NodeID]uint8 {
	out := map[state.NodeID]uint8{v.Self: packed.Near}
	self := v.NodeByID(v.Self)
	if self == nil || self.Zone == "" {
		return out
	}
	for i := range v.Nodes {
		if n := &v.Nodes[i]; n.Zone == self.Zone && n.ID != v.Self {
			out[n.ID] = packed.SameZone
		}
	}
	return out
}

// clientChange changes an index before it is published.
type clientChange struct {
	*clientIndex
	owned       map[uint8]bool // shards that are its alone
	ownsVarying bool
}

// endpoint adds or removes an endpoint's addresses.
func (d *clientChange) endpoint(e *state.EndpointView, add bool) {
	if d.local[e.Network] && e.Owner != d.view.Self && e.Mode != "host" {
		return
	}
	if add {
		d.container(e, 1)
	} else {
		d.container(e, -1)
	}
	addrs := e.Addrs
	if e.Mode == "host" && e.Owner == d.view.Self {
		addrs = slices.Concat(addrs, d.resolver)
	}
	for _, a := range addrs {
		a = a.Unmap()
		i := shardOf(a)
		if !d.owned[i] {
			if d.shards[i] = maps.Clone(d.shards[i]); d.shards[i] == nil {
				d.shards[i] = make(map[netip.Addr]clientInfo)
			}
			d.owned[i] = true
		}
		of := slices.DeleteFunc(slices.Clone(d.shards[i][a].of), func(o *state.EndpointView) bool {
			return o.Owner == e.Owner && o.ID == e.ID && o.Lease == e.Lease
		})
		if add {
			of = append(of, e)
		}
		if len(of) == 0 {
			delete(d.shards[i], a)
			continue
		}
		d.shards[i][a] = d.resolve(of)
	}
}

// resolve describes an address by its endpoints. An address in two namespaces belongs
// to neither, unless only one of the endpoints is on this node.
func (d *clientChange) resolve(of []*state.EndpointView) clientInfo {
	c := clientInfo{of: of}
	here := of
	if len(of) > 1 {
		own := slices.DeleteFunc(slices.Clone(of), func(e *state.EndpointView) bool { return e.Owner != d.view.Self })
		if len(own) > 0 {
			here = own
		}
	}
	c.first = here[0]
	for i, e := range here {
		ns := plugin.Label(e.Namespace)
		c.asIs = c.asIs || d.noSearch[e.Network] || e.Labels[searchLabel] == "off"
		if i == 0 {
			c.ns, c.node = ns, e.Owner
		}
		if ns != c.ns {
			c.ns = ""
		}
		if e.Owner != c.node {
			c.node = ""
		}
	}
	return c
}

func shardOf(a netip.Addr) uint8 {
	b := a.As16()
	return b[15] ^ b[14]*31 ^ b[13]*101
}

// Namespace implements packed.Clients.
func (c *clientIndex) Namespace(a netip.Addr) (namespace string, search bool) {
	a = a.Unmap()
	who := c.shards[shardOf(a)][a]
	return who.ns, !who.asIs
}

// Domain implements packed.Clients.
func (c *clientIndex) Domain(a netip.Addr) string {
	for i := range c.view.LeaseZones {
		if z := &c.view.LeaseZones[i]; (z.Prefix.Contains(a.Unmap()) || z.Prefix6.Contains(a)) && !c.noSearch[z.Network] {
			return z.Domain
		}
	}
	return ""
}

// Rank returns how far away an address is.
func (c *clientIndex) Rank(a netip.Addr) uint8 {
	who, ok := c.shards[shardOf(a)][a]
	if !ok {
		return packed.Far
	}
	if r, ok := c.near[who.node]; ok {
		return r
	}
	return packed.Far
}

// clientsNow returns the newest index of clients; nil: there is none yet.
func (s *Server) clientsNow() packed.Clients {
	if c := s.clients.Load(); c != nil {
		return c
	}
	return nil
}

// Of a name with several addresses, those on this node come first, then those
// on nodes of its zone, then the others; among equals the order is what it
// was. A workload asks the node that it is on, so what is near to the node is
// near to it.

// orders reports whether a block's answers are put in order. They are not when
// loadbalance does more than rotate: its order counts then.
func (b *block) orders() bool {
	near := false
	for _, p := range b.plugins {
		switch p := p.Plugin.(type) {
		case interface{ Nearest() bool }: // cluster
			near = near || p.Nearest()
		case interface{ Rotates() bool }:
			if !p.Rotates() {
				return false
			}
		}
	}
	return near
}

// fromCluster reports whether an answer is the cluster's own.
func fromCluster(q *plugin.Query) bool {
	return q.Own && (q.Source == "cluster" || q.Source == "search")
}

// nearestFirst puts address records in order, in place. Aliases lead to the
// addresses, and come first.
func (c *clientIndex) nearestFirst(rrs []wire.RR) {
	if c == nil || len(rrs) < 2 {
		return
	}
	rank := func(rr wire.RR) int {
		if a := plugin.AddressOf(rr); a.IsValid() {
			return int(c.Rank(a))
		}
		return -1
	}
	slices.SortStableFunc(rrs, func(a, b wire.RR) int { return cmp.Compare(rank(a), rank(b)) })
}
