package lb

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/lb/filter"
	"nodenet/lb/loopback"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// MaxSlots is the largest number of slots of a port, except for consistent
// tables. There is one chain for each number of slots. Further backends of a
// port are not used.
const MaxSlots = 256

// Local describes this node as far as the cluster's records do not.
//
// The host must have routes for VIPBlocks, for its own clients, and the
// resolvers' addresses as its own. Bridges need send_redirects 0 and
// hairpin_mode on their ports, so that a workload reaches itself by a service.
type Local struct {
	Self     state.NodeID
	Range    netip.Prefix // service range; invalid: no virtual addresses
	Resolver netip.Addr   // node-local DNS address, inside or outside Range; invalid: none
	// SharedResolver lets the NAT of other programs, such as kube-proxy, take the queries to Resolver; see standin.go.
	SharedResolver bool
	// Range6 and Resolver6 are the same for IPv6.
	Range6    netip.Prefix
	Resolver6 netip.Addr
	// OtherRanges are further service ranges, of either IP version.
	OtherRanges []netip.Prefix
	// VIPBlocks are the assigned parts of Range and Range6; see unassigned.go.
	VIPBlocks []netip.Prefix
	// OtherLinks are the interfaces besides Bridges and Links on which workloads or devices arrive.
	OtherLinks []string
	// StandIns are addresses at which DNS servers of other nodes answer.
	StandIns []netip.Addr
	// Gateways are the addresses of the bridges. Port 53 stays the DNS server's there when it is published.
	Gateways []netip.Addr
	// Marks are the bits of marks by which replies find the node that a client
	// outside asked, with the values of state.View.Marks; 0: they do not.
	Marks uint32
	// DirectReplies is set while no client needs such a return path.
	DirectReplies bool
	foreignMarks  bool // rules of other programs set marks
	Entrances     Entrances
	Floating      Floating
	held          bool // there are tables nodenet-hold, see standin.go
	// loopback opens the listeners of ports published on loopback; nil: none.
	loopback *loopback.Proxy
	// Shared are the parts of the ranges that this host has routes or
	// addresses in, such as its LAN: packets there are let through.
	Shared []netip.Prefix
	// NodeAddrs are the addresses of this host. They are not programmed (the
	// kernel asks its own routing table); they serve warnings and Trace.
	NodeAddrs []netip.Addr
	Bridges   []BridgeInfo
	Guests    Guests
	// Translated maps public addresses of this node that no interface has (1:1 NAT) to where their packets arrive.
	Translated map[netip.Addr]netip.Addr
	// LANs are the networks of workloads whose router is not this node, with the MACs of
	// their bridges.
	LANs map[string]net.HardwareAddr
	// HostBridges are the bridges that have addresses of the host and lead to other machines, sorted.
	HostBridges []string
	BridgeMACs  map[string][6]byte // of HostBridges
	// ClusterPrefixes are the pod ranges of all networks that span nodes, and
	// the service ranges. Nothing is masqueraded between them.
	ClusterPrefixes []netip.Prefix
	// Links are further devices of ours (tunnels): leaving by them is never
	// leaving the cluster. The names of Bridges need not be repeated.
	Links []string
	// DeviceLink is the WireGuard device, by which other nodes, laptops and phones come in.
	DeviceLink string
	WebPorts   []uint16 // of the ingress, for devices
	Encryption Encryption
	Boundary   filter.Boundary
	// Stale is set until the first sync with a peer: the view may be older than the kernel, see inherit.go.
	Stale bool
	// Unrecorded is set while workloads may exist that have lost their records.
	Unrecorded bool
	// NodePortFirst and NodePortLast bound the node ports that are used; both
	// zero: no bound.
	NodePortFirst, NodePortLast uint16
	// BesideKubernetes is set on a host that does not belong to the Kubernetes whose services it has. KeptPorts are the
	// node ports of those services that its own programs have.
	BesideKubernetes bool
	KeptPorts        []spec.Port
	// NoSCTP says that the kernel does not track SCTP, so that it cannot be
	// translated; see TracksSCTP.
	NoSCTP bool
}

// BridgeInfo is a network's bridge on this node.
type BridgeInfo struct {
	Network    string
	Name       string           // device
	MAC        net.HardwareAddr // of the device; empty: not there yet, replies of siblings are not lifted
	Prefix     netip.Prefix     // of the network
	Prefix6    netip.Prefix     // its IPv6 prefix; invalid: IPv4 only
	Others     []netip.Prefix   // its further ranges, while they are changed
	Own        []netip.Prefix   // the part of both that is on this node
	Masquerade bool
	Internal   bool
	// MasqueradeExcept are the destinations to which Masquerade does not apply.
	MasqueradeExcept []netip.Prefix
	// Served is the port by which clients of other nodes' DHCP servers are on the bridge;
	// empty: this node has none, or the others do not.
	Served string
	// Arrived are the addresses outside Own of machines that have moved here, Left those in Own of machines elsewhere.
	Arrived, Left []netip.Prefix
}

// here returns the addresses that are behind the bridge on this node.
func (b *BridgeInfo) here() (out []netip.Prefix) {
	for _, p := range b.Own {
		out = append(out, without(p, b.Left)...)
	}
	return append(out, b.Arrived...)
}

// Table is the desired state of the kernel at one revision. It is made by an
// index and immutable afterwards; all slices are sorted and without duplicates.
type Table struct {
	Rev                 uint64
	Range, Range6       netip.Prefix
	OtherRanges         []netip.Prefix
	Resolver, Resolver6 netip.Addr
	sharedResolver      bool // see Local
	Frontends           []Frontend
	Publishes           []Publish // those on loopback lead to the daemon's listeners
	Loopback            []Publish // where those lead: published on 127.0.0.0/8 and ::1
	Masquerade          []netip.Prefix
	Cluster             []netip.Prefix
	Shared              []netip.Prefix // see Local
	Local               []netip.Prefix // where local backends live
	Bridges             []Bridge
	routes              []nft.Route    // what is behind which bridge, for Trace
	here                []netip.Prefix // what workloads on a LAN reach by this node
	Links               []string       // devices of ours, bridges included
	Tunnels             []string       // those of them that are no bridges
	Addrs               []netip.Addr
	// Networks are those with addresses on this node, with the names of their
	// peers.
	Networks []NetworkInfo
	// Warnings name what was left out and why, one line each.
	Warnings []string

	elems              elements // of sets that change one by one
	services, backends int      // for people
	made               chainset // chains that exist already; never changed in place
	marks              uint32
	foreignMarks       bool
	entrances          Entrances
	gate               gate
	boundary           filter.Boundary
	blind              []netip.Prefix     // see environment.blind
	routed             []netip.Prefix     // with setBlocks, the parts of Cluster that may be behind other interfaces than Links
	vipBlocks          []netip.Prefix     // see Local; with OtherRanges
	otherLinks         []string           // see Local
	bridgeMACs         map[string][6]byte // see Local
	card               uint32             // see cardMark
	provider           []netip.Prefix     // see Floating
	segments           bool               // see environment.segments
	shadows            bool               // see environment.shadows
	served             []string           // see BridgeInfo
	devices            deviceLimits
	held               bool // the chains of untracked are in table nodenet-hold
}

// Frontend is one port of a service on one of its addresses, or one node port,
// with its backends, all of one version.
type Frontend struct {
	Name     string     // "<namespace>/<name>"
	VIP      netip.Addr // or an external address; invalid: a node port of IPv4; ::: one of IPv6
	Proto    uint8
	Port     uint16
	Last     uint16           // last port of a range, whose backends listen on the same ports; 0: one port
	Backends []netip.AddrPort // the slots; of a range with its first port
	Rule     class            // how a slot is found and what is asked before; without slots: what becomes of clients
	Affinity uint32           // for how many seconds a client keeps its backend; 0: it does not
	// Sources are the clients that may use it, with fromSome in Rule; HostAddrs
	// the host's addresses on which a node port answers, with onSome.
	Sources, HostAddrs []netip.Prefix
	// Lasting are the backends whose flows go on: also draining ones and, except
	// for UDP, silent ones. They are sorted.
	Lasting []netip.AddrPort
	// Vacant: VIP is the address of a container that is gone, see state.Shadow. Untranslated flows to it are stale.
	Vacant bool
}

// Publish is a published port of the node's own addresses.
type Publish struct {
	HostAddr netip.Addr // invalid: every local IPv4 address; ::: every local IPv6 address
	Proto    uint8
	HostPort uint16
	Target   netip.AddrPort
	// Implied marks ports on loopback that were not named: they come with a port
	// of every address, and without the address there is no port.
	Implied bool
}

// Target is an address, a protocol and a port.
type Target struct {
	Addr  netip.Addr
	Proto uint8
	Port  uint16
}

// Bridge is a network's bridge as the rules need it.
type Bridge struct {
	Name            string
	Prefix, Prefix6 netip.Prefix
	Others          []netip.Prefix // see BridgeInfo
	Internal        bool

	MasqueradeExcept []netip.Prefix
}

func (b *Bridge) prefix(v nft.Version) netip.Prefix {
	return [...]netip.Prefix{nft.V4: b.Prefix, nft.V6: b.Prefix6}[v]
}

// ranges are all of a version.
func (b *Bridge) ranges(v nft.Version) []netip.Prefix {
	return ofVersion(append([]netip.Prefix{b.prefix(v)}, b.Others...), v)
}

// serviceRanges returns those of an IP version.
func (t *Table) serviceRanges(v nft.Version) []netip.Prefix {
	return ofVersion(append([]netip.Prefix{t.Range, t.Range6}, t.OtherRanges...), v)
}

// resolver returns that of an IP version; invalid: none.
func (t *Table) resolver(v nft.Version) netip.Addr {
	return [...]netip.Addr{nft.V4: t.Resolver, nft.V6: t.Resolver6}[v]
}

// NetworkInfo is a range of a network as isolation needs it, of each IP version.
// Networks reach one another when one of the two has the other as a peer.
type NetworkInfo struct {
	Name   string
	Prefix [len(nft.Versions)]netip.Prefix
	Peers  []string
}

func compareTarget(a, b Target) int {
	return cmp.Or(a.Addr.Compare(b.Addr), cmp.Compare(a.Proto, b.Proto), cmp.Compare(a.Port, b.Port))
}

func compareFrontend(a, b Frontend) int {
	return compareTarget(Target{a.VIP, a.Proto, a.Port}, Target{b.VIP, b.Proto, b.Port})
}

func comparePublish(a, b Publish) int {
	return compareTarget(Target{a.HostAddr, a.Proto, a.HostPort}, Target{b.HostAddr, b.Proto, b.HostPort})
}

// taken is the warning that another service has a port.
func taken(winner, loser *Frontend) string {
	what := "port"
	if loser.nodePort() {
		what = "node port"
	}
	return fmt.Sprintf("%s %d/%s of service %s is taken by service %s", what, loser.Port, nft.ProtoName(loser.Proto),
		loser.Name, winner.Name)
}

// maximal sorts prefixes, IPv4 first, and drops those that another one covers.
func maximal(in []netip.Prefix) []netip.Prefix {
	var ps []netip.Prefix
	for _, p := range in {
		if p.IsValid() {
			ps = append(ps, p.Masked())
		}
	}
	slices.SortFunc(ps, func(a, b netip.Prefix) int {
		return cmp.Or(a.Addr().Compare(b.Addr()), cmp.Compare(a.Bits(), b.Bits()))
	})
	var out []netip.Prefix
	for _, p := range ps {
		if n := len(out); n == 0 || !out[n-1].Contains(p.Addr()) {
			out = append(out, p)
		}
	}
	return out
}

func keyTarget(t Target) nft.Key { return nft.NewKey().Addr(t.Addr).Proto(t.Proto).Port(t.Port) }
