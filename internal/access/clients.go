package access

import (
	"net/netip"
	"slices"
	"sync"

	"go4.org/netipx"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Host is what the clients of a node depend on besides the view.
type Host struct {
	Node   string // its name
	Addrs  []Address
	Docker Docker
	BGP    BGP
}

// Docker describes the host's Docker.
type Docker struct {
	Bridges []string // the interfaces of its own networks
	SetUp   bool     // see Settings
}

// Clients gives each address its kind, on one node. It is immutable.
//
// Later lines override earlier ones:
//
//  1. the node's subnets, and the LANs that are networks of the cluster
//  2. the operator's rules and the LANs with `guest`, from the shortest prefix to the longest
//  3. the cluster: its routed networks, devices and nodes
type Clients struct {
	Settings Settings
	Subnets  []api.Subnet // without those of the cluster's own interfaces
	Own      []netip.Addr // the node's addresses in them
	Docker   []string     // Docker.Bridges

	// Edges are the interfaces with untrusted clients on their link. These can forge any source address, so only
	// AtEdges count there: the trusted parts of those links, and the operator's prefixes.
	Edges   []string
	AtEdges []netip.Prefix
	// Denied are the interfaces whose subnets are all denied.
	Denied   []string
	Internal []netip.Prefix // internal networks, without this node's addresses
	Guests   []GuestLAN

	node    string                    // Host.Node
	kinds   [numClients]*netipx.IPSet // disjoint; without Granted and the other nodes
	grants  []grant
	allowed [numTargets]*netipx.IPSet
	nodes   func() *netipx.IPSet
	remote  func() []netip.Prefix
	before  func() *Clients
}

// Kind returns the kind of a client. It is never Granted, which depends on the target: see Routed.
func (c *Clients) Kind(a netip.Addr) Client {
	kind := c.kindBySubnet(a)
	if kind != Node && c.IsNode(a) {
		return Node
	}
	return kind
}

func (c *Clients) kindBySubnet(a netip.Addr) Client {
	return Client(max(0, slices.IndexFunc(c.kinds[:], func(set *netipx.IPSet) bool { return set.Contains(a) })))
}

// Judge decides on one client. For workloads and VIPs, Routed also knows the grants.
func (c *Clients) Judge(a netip.Addr, t Target) Verdict { return Decide(c.Kind(a), t, c.Settings) }

// Allows is Judge without the reason. It lists the nodes only for a client that it would refuse otherwise.
func (c *Clients) Allows(a netip.Addr, t Target) bool { return c.allowed[t].Contains(a) || c.IsNode(a) }

// Allowed returns the clients that reach a kind of target, without the other nodes.
func (c *Clients) Allowed(t Target) *netipx.IPSet { return c.allowed[t] }

// OfKind returns the clients of a kind, without the other nodes.
func (c *Clients) OfKind(kind Client) *netipx.IPSet { return c.kinds[kind] }

// Nearby returns the clients on the node's own private links that may lack access, although no rule denies them.
func (c *Clients) Nearby() *netipx.IPSet {
	var b netipx.IPSetBuilder
	b.AddSet(c.kinds[Neighbor])
	b.Intersect(Set(Private))
	b.AddSet(c.kinds[LAN])
	b.AddSet(c.kinds[Container])
	b.RemoveSet(Set(linkLocal))
	return finish(&b)
}

// IsNode reports whether an address is that of a member's host.
func (c *Clients) IsNode(a netip.Addr) bool { return c.nodes().Contains(a) }

// Nodes returns the addresses of the members' hosts.
func (c *Clients) Nodes() []netip.Prefix { return c.nodes().Prefixes() }

// BeforeUpgrade returns the clients as they were while the cluster had a node of the baseline.
func (c *Clients) BeforeUpgrade() *Clients { return c.before() }

// Derive returns the clients of a node.
func Derive(v *state.View, h Host) *Clients {
	c := derive(v, h)
	// The result outlives the view, and must not keep all of it in memory.
	mixed := state.View{Self: v.Self, Nodes: v.Nodes, Networks: v.Networks, DeviceRange: v.DeviceRange,
		Encryption: v.Encryption, Trust: v.Trust.BeforeUpgrade()}
	c.before = sync.OnceValue(func() *Clients { return derive(state.NewView(mixed, nil, nil), h) })
	return c
}

func derive(v *state.View, h Host) *Clients {
	given := rulesOf(v, h.Node)
	rules := given.withGuests(v)
	c := &Clients{node: h.Node, Docker: h.Docker.Bridges,
		Settings: Settings{Open: !v.Trust.Closed, Mixed: v.Trust.Mixed, DockerSetUp: h.Docker.SetUp}}
	c.Subnets, c.Own = subnetsOf(v, h.Addrs)

	var p painter
	p.paint(Outsider, everyone...)
	c.paintSubnets(&p, v, rules, h.Addrs)
	for _, r := range rules {
		if r.Deny {
			p.paint(Denied, r.Prefix)
		} else {
			p.paint(Trusted, r.Prefix)
		}
	}
	outside := p.sets()
	paintCluster(&p, v, h.Addrs)
	c.kinds = p.sets()

	var attached []netip.Prefix
	for _, s := range c.Subnets {
		attached = append(attached, s.Prefix)
	}
	c.nodes = nodesOf(v, attached)
	c.remote = remoteLANs(v, c.Subnets)
	c.Internal = c.kinds[Confined].Prefixes()
	c.paintLinkLocal(&p, v, outside)
	for t := range numTargets {
		c.allowed[t] = c.union(c.kinds, t)
	}
	c.findGuests(v, h.Addrs, given)
	c.findGrants(v, h.BGP)
	c.findEdges(outside)
	return c
}

// union returns the addresses of those kinds that reach a kind of target.
func (c *Clients) union(kinds [numClients]*netipx.IPSet, t Target) *netipx.IPSet {
	var b netipx.IPSetBuilder
	for kind, set := range kinds {
		if Decide(Client(kind), t, c.Settings).Allowed {
			b.AddSet(set)
		}
	}
	return finish(&b)
}

// paintLinkLocal gives link-local addresses the least trust of any link, because they do not show theirs. outside are
// the kinds without the cluster.
func (c *Clients) paintLinkLocal(p *painter, v *state.View, outside [numClients]*netipx.IPSet) {
	private := c.union(outside, PrivateRoutes)
	resolved := c.union(outside, ClusterNames)
	kind := LAN
	for _, s := range c.Subnets {
		switch {
		case private.ContainsPrefix(s.Prefix):
		case s.Prefix.IsSingleIP() && !isUplink(v, s): // a VPN, without neighbours
		case slices.Contains(c.Docker, s.Interface):
			if s.Prefix.Addr().Is6() { // Docker disables IPv6 in other containers
				kind = min(kind, Container)
			}
		case resolved.ContainsPrefix(s.Prefix) && !s.Prefix.IsSingleIP():
			kind = min(kind, Neighbor)
		default:
			return
		}
	}
	var unnamed netipx.IPSetBuilder
	unnamed.AddSet(Set(linkLocal))
	unnamed.Intersect(c.kinds[Outsider])
	p.paint(kind, finish(&unnamed).Prefixes()...)
	c.kinds = p.sets()
}

// findEdges sets Edges, AtEdges and Denied. outside are the kinds without the cluster.
func (c *Clients) findEdges(outside [numClients]*netipx.IPSet) {
	admitted := c.union(outside, LANAddresses)
	for _, s := range c.Subnets {
		whole := !slices.ContainsFunc(c.Subnets, func(o api.Subnet) bool {
			return o.Interface == s.Interface && !outside[Denied].ContainsPrefix(o.Prefix)
		})
		if whole {
			c.Denied = append(c.Denied, s.Interface)
		}
		if whole || !c.Settings.Open && !admitted.ContainsPrefix(s.Prefix) {
			c.Edges = append(c.Edges, s.Interface)
		}
	}
	var b netipx.IPSetBuilder
	b.AddSet(outside[Trusted])
	for _, s := range c.Subnets {
		if slices.Contains(c.Edges, s.Interface) {
			b.AddPrefix(s.Prefix)
		}
	}
	b.Intersect(admitted)
	for _, s := range c.Subnets {
		if !slices.Contains(c.Edges, s.Interface) {
			b.RemovePrefix(s.Prefix)
		}
	}
	c.AtEdges = finish(&b).Prefixes()
}

func paintCluster(p *painter, v *state.View, addrs []Address) {
	for i := range v.Networks {
		switch n := &v.Networks[i]; {
		case n.Internal:
			p.paint(Confined, n.Ranges()...)
		case !n.OnLAN() && !n.AddressesOnly:
			p.paint(Workload, n.Ranges()...)
		}
	}
	p.paint(Device, v.DeviceRange)
	p.paint(Node, loopback...)
	if v.Encryption.Phase != state.PhaseOff {
		p.paint(Node, v.Encryption.Range)
	}
	for _, a := range addrs {
		p.paint(Node, Single(a.Prefix.Addr()))
	}
}

// OfCluster reports whether a prefix lies in ranges that no rule can deny.
func OfCluster(v *state.View, prefix netip.Prefix) bool {
	var p painter
	p.paint(Outsider, everyone...)
	paintCluster(&p, v, nil)
	return !p.sets()[Outsider].OverlapsPrefix(prefix)
}

// nodesOf lists the members' addresses at the first call, because most clients are decided without them.
func nodesOf(v *state.View, attached []netip.Prefix) func() *netipx.IPSet {
	nodes := v.Nodes
	self := v.NodeByID(v.Self)
	// On a VPS, the private address of a member at another site could be any neighbour's.
	vps := v.Trust.Closed && v.Encryption.Phase == state.PhaseOn && self != nil && !self.Advertise.IsPrivate()
	return sync.OnceValue(func() *netipx.IPSet {
		var all []netip.Prefix
		for i := range nodes {
			for _, a := range nodes[i].HostAddrs() {
				if !vps || !a.IsPrivate() || spec.Within(a, attached) && !v.Apart(&nodes[i], a) {
					all = append(all, Single(a))
				}
			}
		}
		return Set(all)
	})
}
