// Package access decides who may reach what. Decide is the only place with that knowledge, and its default is no.
//
//	address ──Clients.Kind──► Client ─┐
//	                          Target ─┼─ Decide ─► Verdict      for one client: DNS, explain, policy test
//	                        Settings ─┘     └────► Clients.Allowed   for all at once: packet rules, ingress
//
// Policies, a route's `client`, an `acl` and a device's grants then apply to what Decide allows.
package access

// Client is a kind of client, as one node sees it.
type Client uint8

// The kinds of clients.
const (
	Outsider  Client = iota
	Denied           // by `trust deny`, or on a guest LAN
	Neighbor         // in a subnet of the node that has no implicit trust
	Container        // on one of Docker's own bridges
	LAN              // in a private subnet of the node, or on a LAN network
	Granted          // on a LAN that is a peer of the target's network, or to which `bgp` announces the target
	Trusted          // by `trust add`
	Device
	Confined // a workload of an internal network
	Workload
	Node
	numClients
)

// Target is a kind of target.
type Target uint8

// The kinds of targets.
const (
	Published     Target = iota // public routes, published ports, node ports and external addresses
	LANAddresses                // the same on an address of another LAN than the client's
	Recursion                   // DNS, except for the cluster's zone
	ClusterNames                // DNS for the cluster's zone
	PrivateRoutes               // with the web UI
	Workloads                   // their own addresses, and VIPs
	Internal                    // the same in an internal network
	Tunnel                      // unencrypted VXLAN
	Transit                     // other machines, through the host
	numTargets
)

// Settings are the choices that widen access. The zero value is the default.
type Settings struct {
	Open        bool // `trust open`
	Mixed       bool // see state.Trust
	DockerSetUp bool // `runtime setup`
	Router      bool // the host forwards without nodenet
}

// Verdict is the result of Decide.
type Verdict struct {
	Allowed bool
	Reason  string // a clause about "it", the client
}

func allow(reason string) Verdict  { return Verdict{Allowed: true, Reason: reason} }
func refuse(reason string) Verdict { return Verdict{Reason: reason} }

// Decide says whether a kind of client reaches a kind of target.
func Decide(c Client, t Target, s Settings) Verdict {
	switch {
	case t >= numTargets:
		return refuse("the target is unknown")
	case c == Node:
		return allow("it is a node")
	case t == Tunnel:
		return refuse("it is no node, and no segment names it in `remote` or `group`")
	case c == Confined && (t == Internal || t == ClusterNames):
		return allow("it is on an internal network, which has DNS and its own workloads")
	case c == Confined:
		return refuse("it is on an internal network")
	case t == Internal:
		return refuse("it is outside the internal network")
	case c == Workload:
		return allow("it is a workload")
	case c == Device:
		return allow("it is a device, limited by its grants")
	case t == Published:
		return allow("the target is published")
	case c == Denied:
		return refuse("a trust rule denies it, or it is on a guest LAN")
	case t == Transit:
		return decideTransit(s)
	}
	return decideOutside(c, t, s)
}

func decideTransit(s Settings) Verdict {
	switch {
	case s.Router:
		return allow("the host forwards without nodenet")
	case s.Open:
		return allow("the cluster is open")
	}
	return refuse("the host does not forward without nodenet")
}

// decideOutside is Decide for the cluster's own targets, and a client outside the cluster that no rule denies.
func decideOutside(c Client, t Target, s Settings) Verdict {
	nearby := c == LAN || c == Container
	isDNS := t == Recursion || t == ClusterNames
	switch {
	case c == Trusted:
		return allow("a trust rule admits it")
	case c == Granted:
		return allow("its LAN is a peer network, or gets the range by BGP")
	case c == LAN && t != Workloads:
		return allow("it is on a private LAN of the node")
	case c == Container && s.DockerSetUp:
		return allow("`nodectl runtime setup` admits Docker's own networks")
	case c == Container && (t == Recursion || t == LANAddresses):
		return allow("it reaches the host's resolver and LANs without nodenet too")
	case nearby && s.Mixed:
		return allow("a node still runs 0.4.0, which trusts private subnets")
	case s.Open && (nearby || t == Workloads || t == LANAddresses || c == Neighbor && isDNS):
		return allow("the cluster is open")
	case c == LAN:
		return refuse("its LAN has no grant for routed access")
	case c == Container:
		return refuse("it is on one of Docker's own networks")
	case c == Neighbor:
		return refuse("its subnet is public, or on a link with a public IPv4 address")
	}
	return refuse("no rule trusts it")
}
