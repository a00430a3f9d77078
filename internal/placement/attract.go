package placement

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"nodenet/internal/state"
)

// Method is how packets from outside find a node.
type Method string

// The methods. The API has these words.
const (
	ByARP      Method = "arp" // or neighbour discovery
	ByProvider Method = "provider"
	ByBGP      Method = "bgp"    // or a kernel table
	ByStatic   Method = "static" // routes that nodenet neither sets nor sees
)

// MaxNextHops bounds the nodes that announce one address by BGP. A segment may have to pass all of them.
const MaxNextHops = 4

// ExternalAddr is an address of services, the ingress or DNS that no node has as its own.
type ExternalAddr struct {
	Addr     netip.Addr
	Role     state.Role // as in FloatingIP
	Services []*state.ServiceView
	Method   Method
	// Candidates are the nodes that could attract it, as View.Ranked returns them, whether they are alive or not.
	Candidates []*state.NodeView
	Nodes      []state.NodeID // that attract it now; ByStatic: none is known
	Why        string         // why no node does
}

// ExternalAddrs returns all of them, sorted. Nodes with equal views get equal results.
func ExternalAddrs(v *state.View) []ExternalAddr { return externalAddrs(v, FloatingIPs(v)) }

func externalAddrs(v *state.View, elected []FloatingIP) (out []ExternalAddr) {
	all := map[netip.Addr]ExternalAddr{}
	for s := range v.ExternalServices() {
		for _, a := range s.Addresses {
			all[a] = ExternalAddr{Addr: a, Role: state.RoleService, Services: append(all[a].Services, s)}
		}
	}
	floating := map[netip.Addr]FloatingIP{}
	for _, f := range elected {
		floating[f.Addr], all[f.Addr] = f, ExternalAddr{Addr: f.Addr, Role: f.Role, Services: all[f.Addr].Services}
	}
	for i := 0; len(all) > 0 && i < len(v.Nodes); i++ {
		for _, a := range append(v.Nodes[i].HostAddrs(), v.Nodes[i].Translated()...) {
			if !floating[a].Provider {
				delete(all, a)
			}
		}
	}
	for _, a := range slices.SortedFunc(maps.Keys(all), netip.Addr.Compare) {
		x := all[a]
		if f := floating[a]; len(f.Order) > 0 || f.Provider || f.Role == state.RoleDNS {
			float(v, &x, &f)
		} else {
			route(v, &x)
		}
		out = append(out, x)
	}
	return out
}

// float fills in the nodes of an address that has one owner.
func float(v *state.View, x *ExternalAddr, f *FloatingIP) {
	x.Method, x.Why = ByARP, f.Why
	if f.Provider {
		x.Method = ByProvider
	}
	for _, c := range f.Order {
		x.Candidates = append(x.Candidates, v.NodeByID(c.Node))
	}
	if f.Owner != "" {
		x.Nodes = []state.NodeID{f.Owner}
	}
}

// route fills in the nodes of an address that routers send to the cluster. An address of a LAN may belong to a
// machine there, so BGP never announces it.
func route(v *state.View, x *ExternalAddr) {
	onLAN := false
	for i := range v.Nodes {
		onLAN = onLAN || v.Nodes[i].LANOf(x.Addr).IsValid()
	}
	serves := func(n *state.NodeView) bool {
		return !n.Refused() && (x.Role == state.RoleService || n.Web.Address(x.Addr) != nil)
	}
	x.Method = ByBGP
	x.Candidates = v.Ranked(x.Addr.String(), func(n *state.NodeView) bool {
		return !onLAN && serves(n) && n.Speaker.Covers(x.Addr)
	})
	if len(x.Candidates) == 0 {
		x.Method, x.Candidates = ByStatic, v.Ranked(x.Addr.String(), serves)
		return
	}
	e := electionFor(v, x)
	if x.Nodes = e.winners(v, x.Candidates); len(x.Nodes) == 0 {
		x.Why = cmp.Or(e.why, "no live node with `bgp` can serve it")
	}
}

// AttractionKind is what a prefix is for.
type AttractionKind string

// The kinds. The API has these words.
const (
	AttractsPods     AttractionKind = "pod-cidr"
	AttractsNetwork  AttractionKind = "network"
	AttractsAddress  AttractionKind = "address"
	AttractsServices AttractionKind = "service-range"
)

// Attraction is a prefix whose packets a node may draw from outside.
type Attraction struct {
	Prefix  netip.Prefix
	Kind    AttractionKind
	Method  Method
	Network string         // of AttractsPods and AttractsNetwork
	Address *ExternalAddr  // of AttractsAddress
	Nodes   []state.NodeID // that attract it now
	Active  bool           // the node is one of them
}

// Attracted returns the plan of a node, sorted by prefix. ARP, BGP and providers carry it out.
func Attracted(v *state.View, n *state.NodeView) []Attraction {
	out := append(providerPrefixes(v, n), speakerPrefixes(v, n)...)
	for _, x := range ExternalAddrs(v) {
		if slices.ContainsFunc(x.Candidates, func(c *state.NodeView) bool { return c.ID == n.ID }) {
			out = append(out, Attraction{Prefix: netip.PrefixFrom(x.Addr, x.Addr.BitLen()), Kind: AttractsAddress,
				Method: x.Method, Address: &x, Nodes: x.Nodes})
		}
	}
	out = slices.DeleteFunc(out, func(a Attraction) bool { return !a.Prefix.IsValid() })
	for i := range out {
		out[i].Active = slices.Contains(out[i].Nodes, n.ID)
	}
	slices.SortStableFunc(out, func(a, b Attraction) int { return a.Prefix.Compare(b.Prefix) })
	return out
}

// speakerPrefixes returns the blocks and service ranges that a node's Speaker asks for.
func speakerPrefixes(v *state.View, n *state.NodeView) (out []Attraction) {
	if n.Speaker == nil || n.Refused() {
		return nil
	}
	for _, b := range n.Blocks {
		if nw := v.Network(b.Network); nw.Routable() && slices.Contains(n.Speaker.Networks, b.Network) {
			for _, p := range []netip.Prefix{b.Prefix, b.Twin(&nw.Network)} {
				out = append(out, Attraction{Prefix: p, Kind: AttractsPods, Method: ByBGP, Network: b.Network,
					Nodes: []state.NodeID{n.ID}})
			}
		}
	}
	for _, p := range []netip.Prefix{n.ServiceRange, n.ServiceRange6} {
		if n.Speaker.Services && p.IsValid() {
			e := hopElection{addr: p.Addr(), role: state.RoleService}
			out = append(out, Attraction{Prefix: p, Kind: AttractsServices, Method: ByBGP,
				Nodes: e.winners(v, rangeSpeakers(v, p))})
		}
	}
	return out
}

// rangeSpeakers ranks the nodes that may announce a service range.
func rangeSpeakers(v *state.View, p netip.Prefix) []*state.NodeView {
	return v.Ranked("service range", func(n *state.NodeView) bool {
		return !n.Refused() && n.Speaker != nil && n.Speaker.Services && (n.ServiceRange == p || n.ServiceRange6 == p)
	})
}
