// Package access defines the clients that a node trusts. Forwarding, DNS and private ingress routes all use it.
//
// Later lines override earlier ones:
//
//  1. the node's private subnets, the global IPv6 prefixes beside them, and the LANs that are networks of the cluster
//  2. the operator's rules and the LANs with `guest`, from the shortest prefix to the longest
//  3. the cluster: its routed networks, nodes and devices. Packet rules confine devices to their grants.
package access

import (
	"cmp"
	"net/netip"
	"slices"
	"sync"

	"go4.org/netipx"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Clients are the trusted clients of one node. They are immutable.
type Clients struct {
	Subnets []api.Subnet // without those of the cluster's own interfaces
	Own     []netip.Addr // the node's addresses in them

	// Forwarded may reach workloads and service addresses by a route, as may nodes. An open cluster has all
	// clients here that no rule denies. Nil: everyone may.
	Forwarded []netip.Prefix
	// Edges are the interfaces with other clients on their link. These can forge any source address, so only AtEdges
	// count there: the trusted parts of those links, and the operator's prefixes.
	Edges   []string
	AtEdges []netip.Prefix
	// Denied are the interfaces whose subnets are all denied.
	Denied   []string
	Internal []netip.Prefix // internal networks, without this node's addresses
	Guests   []GuestLAN

	trusted  *netipx.IPSet
	answered *netipx.IPSet
	nodes    func() *netipx.IPSet
	remote   func() []netip.Prefix
}

// Contains reports whether a client is trusted.
func (c *Clients) Contains(a netip.Addr) bool { return c.trusted.Contains(a) || c.IsNode(a) }

// IsNode reports whether an address is that of a member's host.
func (c *Clients) IsNode(a netip.Addr) bool { return c.nodes().Contains(a) }

// Prefixes returns the clients of private routes. Those would lead workloads out of an internal network.
func (c *Clients) Prefixes() []netip.Prefix {
	return append(Set(c.trusted.Prefixes(), c.Internal...).Prefixes(), c.nodes().Prefixes()...)
}

// Answered returns the clients of DNS, except nodes. In an open cluster they include the node's public subnets.
func (c *Clients) Answered() []netip.Prefix { return c.answered.Prefixes() }

var (
	everyone  = prefixes("0.0.0.0/0", "::/0")
	loopback  = prefixes("127.0.0.0/8", "::1/128")
	linkLocal = prefixes("169.254.0.0/16", "fe80::/10")
	// Private are the ranges of RFC 1918 and RFC 4193. The shared range 100.64.0.0/10 has a provider's other customers.
	Private = prefixes("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7")
)

func prefixes(texts ...string) (out []netip.Prefix) {
	for _, s := range texts {
		out = append(out, netip.MustParsePrefix(s))
	}
	return out
}

// Set returns the addresses that are in one of some prefixes and in none of the holes. It skips invalid prefixes.
func Set(in []netip.Prefix, holes ...netip.Prefix) *netipx.IPSet {
	var b netipx.IPSetBuilder
	for _, p := range in {
		b.AddPrefix(p)
	}
	for _, p := range holes {
		b.RemovePrefix(p)
	}
	set, _ := b.IPSet() // the error lists the skipped prefixes
	return set
}

// Single returns the prefix of one address.
func Single(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }

// Derive returns the trusted clients of the node with a name and these addresses.
func Derive(v *state.View, node string, addrs []Address) *Clients {
	given := rulesOf(v, node)
	rules := given.withGuests(v)
	c := new(Clients)
	c.Subnets, c.Own = subnetsOf(v, addrs)
	denied := judge(c.Subnets, rules)
	c.findGuests(v, addrs, given)

	cluster, lans := networksOf(v)
	var own []netip.Prefix
	for _, a := range addrs {
		own = append(own, Single(a.Prefix.Addr()))
	}
	for i := range v.Networks {
		if v.Networks[i].Internal {
			c.Internal = append(c.Internal, Set(v.Networks[i].Ranges(), own...).Prefixes()...)
		}
	}
	cluster = append(cluster, own...)
	var attached, uplinks []netip.Prefix
	for _, s := range c.Subnets {
		attached = append(attached, s.Prefix)
		if s.Trusted {
			lans = append(lans, s.Prefix)
		}
		if isUplink(v, s) {
			uplinks = append(uplinks, s.Prefix)
		}
	}
	with := func(base []netip.Prefix) *netipx.IPSet {
		outside := rules.apply(Set(base, denied...))
		all := slices.Concat(outside, cluster)
		// A link-local address does not show its link.
		if set := Set(all); !containsAll(set, attached) || !containsAll(Set(outside), uplinks) {
			return set
		}
		return Set(append(all, linkLocal...))
	}
	c.trusted, c.nodes = with(lans), nodesOf(v, attached)
	c.remote = remoteLANs(v, c.Subnets)
	c.answered = c.trusted
	forwarded := c.trusted
	if !v.Trust.Closed {
		c.answered, forwarded = with(formerlyAnswered(v, addrs)), with(everyone)
	}
	if !v.Trust.Closed && v.Trust.Chosen { // an upgrade alone admits nobody
		c.answered = Set(append(c.answered.Prefixes(), c.trusted.Prefixes()...))
	}
	if !forwarded.Equal(Set(everyone)) {
		c.Forwarded = forwarded.Prefixes()
		c.findEdges(v.Trust.Closed, Set(rules.apply(Set(lans, denied...))), rules, denied)
	}
	return c
}

func containsAll(set *netipx.IPSet, list []netip.Prefix) bool {
	return !slices.ContainsFunc(list, func(p netip.Prefix) bool { return !set.ContainsPrefix(p) })
}

// formerlyAnswered returns the DNS clients of releases without this package.
func formerlyAnswered(v *state.View, addrs []Address) (all []netip.Prefix) {
	for _, a := range addrs {
		all = append(all, a.Prefix)
	}
	for i := range v.Networks {
		all = append(append(all, v.Networks[i].Ranges()...), v.Networks[i].DNSPrefix6())
	}
	if len(v.Trust.Rules) == 0 {
		all = append(all, linkLocal...)
	}
	return all
}

// findEdges sets Edges, AtEdges and Denied. outside are the trusted clients without the cluster.
func (c *Clients) findEdges(closed bool, outside *netipx.IPSet, rules ruleList, denied []netip.Prefix) {
	allowed := Set(rules.apply(Set(everyone, denied...)))
	for _, s := range c.Subnets {
		whole := !slices.ContainsFunc(c.Subnets, func(o api.Subnet) bool {
			return o.Interface == s.Interface && allowed.OverlapsPrefix(o.Prefix)
		})
		if whole {
			c.Denied = append(c.Denied, s.Interface)
		}
		if whole || closed && !outside.ContainsPrefix(s.Prefix) {
			c.Edges = append(c.Edges, s.Interface)
		}
	}
	var onLink, elsewhere []netip.Prefix
	for _, s := range c.Subnets {
		if slices.Contains(c.Edges, s.Interface) {
			onLink = append(onLink, s.Prefix)
		} else {
			elsewhere = append(elsewhere, s.Prefix)
		}
	}
	untrusted := Set(everyone, outside.Prefixes()...).Prefixes()
	c.AtEdges = Set(append(rules.apply(Set(nil)), onLink...), append(untrusted, elsewhere...)...).Prefixes()
}

// networksOf returns the ranges that belong to the cluster alone, and its parts of those that it shares with a LAN.
func networksOf(v *state.View) (cluster, lans []netip.Prefix) {
	cluster = append([]netip.Prefix{v.DeviceRange}, loopback...)
	if v.Encryption.Phase != state.PhaseOff {
		cluster = append(cluster, v.Encryption.Range)
	}
	for i := range v.Networks {
		if n := &v.Networks[i]; n.OnLAN() || n.AddressesOnly {
			lans = append(lans, Set(n.Ranges(), n.Withheld()...).Prefixes()...)
		} else {
			cluster = append(cluster, n.Ranges()...)
		}
	}
	return cluster, lans
}

// OfCluster reports whether a prefix lies in ranges that no rule can deny.
func OfCluster(v *state.View, p netip.Prefix) bool {
	cluster, _ := networksOf(v)
	return Set(cluster).ContainsPrefix(p)
}

// nodesOf lists the members' addresses at the first call, because most clients are decided without them.
func nodesOf(v *state.View, attached []netip.Prefix) func() *netipx.IPSet {
	nodes, self := v.Nodes, v.NodeByID(v.Self)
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

// ruleList has the rules of one node. A later one overrides an earlier one.
type ruleList []state.TrustRule

func rulesOf(v *state.View, node string) ruleList {
	recorded := v.NodeName(v.Self) // after a rename, the old name until the node has written its record
	rules := slices.DeleteFunc(slices.Clone(v.Trust.Rules), func(r state.TrustRule) bool {
		return !v.Trust.Applies(&r, v.Self, node, recorded)
	})
	rank := func(r state.TrustRule) int {
		switch {
		case r.Node == "":
			return 0
		case !r.Deny:
			return 1
		}
		return 2
	}
	slices.SortFunc(rules, func(a, b state.TrustRule) int {
		return cmp.Or(a.Prefix.Bits()-b.Prefix.Bits(), rank(a)-rank(b))
	})
	return rules
}

// apply returns a set of clients as the rules change it.
func (rules ruleList) apply(base *netipx.IPSet) []netip.Prefix {
	var b netipx.IPSetBuilder
	b.AddSet(base)
	for _, r := range rules {
		if r.Deny {
			b.RemovePrefix(r.Prefix)
		} else {
			b.AddPrefix(r.Prefix)
		}
	}
	set, _ := b.IPSet() // rules are validated
	return set.Prefixes()
}
