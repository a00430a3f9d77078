// Package filter turns the verdicts of package access into nftables rules. It decides nothing itself.
//
//	prerouting   to workloads and VIPs ─► boundary ─► routed ─► admit ─► ungranted     routed.go
//	             to another LAN's external address ───────────► admit                  lanaddrs.go
//	             from Docker's own networks to a node ────────► masqueraded            masqueraded.go
//	forward      between the host's other interfaces ─► transit                        transit.go
//	input        VXLAN ─► tunnel                                                       tunnel.go
//	both         from a guest LAN ─► guest                                             guestlan.go
//
// Node ports, published ports and external addresses are meant for outsiders, and pass: the check comes before their
// translation. The rules are part of lb's table, and use its sets of links, networks and nodes.
package filter

import (
	"net/netip"
	"slices"

	"nodenet/internal/access"
	"nodenet/lb/nft"
)

// Boundary describes the clients and LANs of this host. The zero value drops nothing.
type Boundary struct {
	// Trusted are the clients that reach anything unpublished; nil: everyone. Ungranted limits them further.
	Trusted   []netip.Prefix
	Ungranted []Pair
	// ByBackend reach a VIP only if Ungranted does not close its backend to them.
	ByBackend []netip.Prefix
	// Established may continue connections that they could not open now.
	Established []netip.Prefix
	// Reported are the clients whose refusals the kernel remembers.
	Reported []netip.Prefix

	// Edges are the NICs with untrusted neighbours. Only sources in AtEdges count there.
	Edges   []string
	AtEdges []netip.Prefix
	// Containers are Docker's own bridges. Only sources in OfContainers count there.
	Containers   []string
	OfContainers []netip.Prefix
	// Masqueraded are those of them that other nodes must not take for this one, also at the Floating IPs of their servers.
	Masqueraded, Floating []netip.Prefix

	Inner []netip.Prefix // the subnets of the interfaces that are no Edges
	// Remote are the LANs of other nodes. Only trusted clients reach external addresses there through this node.
	Remote []netip.Prefix
	// OffEdges is the same for the clients on Edges. It includes Inner.
	OffEdges []netip.Prefix
	// Underlay is the interface by which other nodes send to the ranges in Plain without a tunnel.
	Underlay string
	Plain    []netip.Prefix
	// Host are the host's own subnets and addresses. They stay reachable if they lie inside a range of the cluster.
	Host []netip.Prefix

	Transit Transit
	Tunnels []Tunnel
	Guests  GuestLANs

	Routes []nft.Route // to other nodes' workloads and to the outside, for nft.Trace
}

// Cluster is what the rules need of lb's table.
type Cluster struct {
	Guarded   []netip.Prefix // the destinations that only Boundary.Trusted reach
	Links     []string       // its bridges and tunnels
	WireGuard string         // its device; empty: encryption is off
}

// UntrustedChain counts and drops what the boundary refuses. Package lb has it, with the other counters.
const UntrustedChain = "untrusted"

// InnerLinks is the set of the interfaces on which a node's source address is no proof of a node.
const InnerLinks = "innerlinks"

var inL4 = nft.In("l4", nft.Proto)

// Crossing is the path of a forwarded packet.
type Crossing struct{ In, Out string }

// Crossings returns a set of paths.
func Crossings(name string, list []Crossing) nft.Set {
	return nft.SetOf(name, []nft.Kind{nft.KindIfname, nft.KindIfname}, list,
		func(c Crossing) nft.Key { return nft.Key(nil).Ifname(c.In).Ifname(c.Out) })
}

func links(set string, list ...string) nft.Set {
	list = slices.DeleteFunc(slices.Clone(list), func(s string) bool { return s == "" })
	return nft.SetOf(set, []nft.Kind{nft.KindIfname}, list, nft.Key(nil).Ifname)
}

// addresses returns a set for each IP version. The prefixes may overlap.
func addresses(name string, list []netip.Prefix) []nft.Set {
	if len(list) > 0 {
		list = access.Set(list).Prefixes()
	}
	return []nft.Set{nft.Intervals(nft.V4, name, list), nft.Intervals(nft.V6, name, list)}
}

// Sets returns those of all rules of this package.
func (b *Boundary) Sets(c Cluster) []nft.Set {
	return slices.Concat(
		[]nft.Set{links("edges", b.Edges...), links("containers", b.Containers...), links("underlay", b.Underlay),
			links("vouched", "lo", c.WireGuard), links(InnerLinks, slices.Concat(c.Links, b.Containers)...)},
		addresses("guarded", c.Guarded), addresses("trusted", b.Trusted), addresses("atedges", b.AtEdges),
		addresses("ofcontainers", b.OfContainers), addresses("plain", b.Plain),
		b.routedSets(), b.masqueradedSets(), b.lanAddrSets(), b.Transit.sets(), b.tunnelSets(), b.Guests.sets())
}

// Chains returns those that the rules of this package jump to, except for those of Routed and LateRouted.
func (b *Boundary) Chains() []nft.Chain {
	return slices.Concat(admitChains(), innerChain(), b.Transit.chains(), b.tunnelChains(), guestLANChains())
}

// exempt returns the rules for packets that need no trust.
func exempt() []nft.Rule {
	return []nft.Rule{
		{nft.MatchState{States: nft.Related}, nft.Return},
		{nft.NeighborDiscovery, nft.Return},
		{nft.In("vouched", nft.Iif), nft.Return},
		{nft.In("nodemacs", nft.EtherSaddr), nft.Return}, // with plain routes, it passes on the clients of its node ports
	}
}

// admitChains drop the packets of clients that are not in Boundary.Trusted, and those with a forged source.
func admitChains() []nft.Chain {
	refuse := nft.GoTo(refusedChain)
	admit := append(exempt(), nft.Rule{nft.In("edges", nft.Iif), nft.GoTo("admit_edge")})
	// An invalid packet is from no client. It may be a router's ICMP error about a connection that has ended.
	refused := []nft.Rule{{nft.MatchState{States: nft.Invalid}, nft.GoTo(UntrustedChain)}}
	var edge []nft.Rule
	for _, v := range nft.Versions {
		from := func(set string) nft.Stmt { return nft.In(v.Name(set), v.Saddr()) }
		underlay, plain := nft.In("underlay", nft.Iif), nft.In(v.Name("plain"), v.Daddr())
		admit = append(admit,
			nft.Rule{nft.In("containers", nft.Iif), nft.NotIn(v.Name("ofcontainers"), v.Saddr()), refuse},
			nft.Rule{from("trusted"), nft.Return},
			nft.Rule{from("nodes"), nft.Return})
		edge = append(edge,
			nft.Rule{from("atedges"), nft.Return},
			nft.Rule{underlay, plain, from("cluster"), nft.Return},
			nft.Rule{underlay, plain, from("nodes"), nft.Return})
		refused = append(refused, nft.Rule{from("reported"),
			nft.Note{Fields: []nft.Field{v.Saddr()}, Set: RefusedSet(v).Name, Seconds: RefusedSeconds}})
	}
	return []nft.Chain{
		{Name: "admit", Rules: append(admit, nft.Rule{refuse})},
		{Name: "admit_edge", Rules: append(edge, nft.Rule{refuse})},
		{Name: refusedChain, Rules: append(refused, nft.Rule{nft.GoTo(UntrustedChain)})},
	}
}
