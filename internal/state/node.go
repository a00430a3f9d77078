package state

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"nodenet/spec"
	"nodenet/spec/word"
)

// KindNode: class Owner, key "self", value Node.
const KindNode Kind = "node"

// SelfID is the ID of the record that a node has of itself.
func SelfID(node NodeID) ID { return ID{Class: Owner, Kind: KindNode, Owner: node, Key: "self"} }

// Node describes a node. It writes the record itself.
type Node struct {
	Name       string     `cbor:"1,keyasint"`
	Zone       string     `cbor:"2,keyasint,omitempty"`
	Advertise  netip.Addr `cbor:"3,keyasint"`           // gossip and sync address
	Underlay   netip.Addr `cbor:"4,keyasint,omitempty"` // overlay (VTEP) address; zero: Advertise
	GossipPort uint16     `cbor:"5,keyasint,omitempty"`
	SyncPort   uint16     `cbor:"6,keyasint,omitempty"`
	PublicKey  []byte     `cbor:"7,keyasint"`
	VTEPMAC    []byte     `cbor:"8,keyasint"`
	BootID     string     `cbor:"9,keyasint,omitempty"` // random, new at each start
	Version    string     `cbor:"10,keyasint,omitempty"`
	Started    int64      `cbor:"11,keyasint,omitempty"` // Unix seconds
	Left       bool       `cbor:"12,keyasint,omitempty"` // the node left for good
	// OnLink holds the prefixes of the underlay interface, by which a peer
	// decides whether plain routes can reach this node.
	OnLink []netip.Prefix `cbor:"14,keyasint,omitempty"`
	// LANs are the Ethernet segments that the node is on now, by which the
	// owner of an external address is elected. An interface without carrier
	// is on none.
	LANs []LAN `cbor:"15,keyasint,omitempty"`
	// ServiceRange and ServiceRange6 are the ranges of service addresses in the
	// node's Nodefile; see spec.Twin.
	ServiceRange  netip.Prefix `cbor:"16,keyasint,omitempty"`
	ServiceRange6 netip.Prefix `cbor:"17,keyasint,omitempty"`
	// Addrs are the host's further addresses: those of tunnels and of interfaces
	// without carrier, and single ones. Addresses in a network's prefix are absent.
	Addrs []netip.Addr `cbor:"18,keyasint,omitempty"`
	// Public are the addresses of the node's `endpoint`, also without encryption; see NodeView.Translated.
	Public []netip.Addr `cbor:"27,keyasint,omitempty"`
	// ReturnMarks are the bits of marks by which replies find the way back to the node
	// that a client asked, see View.Marks. Zero: the node that sends a packet on has to
	// put its own address in place of the client's.
	ReturnMarks uint32 `cbor:"19,keyasint,omitempty"`
	// Features are those of the node's version; see Feature.
	Features []string `cbor:"20,keyasint,omitempty"`
	// Carries are the external addresses and service ranges to which clients outside may have connections by this node.
	Carries []netip.Prefix `cbor:"29,keyasint,omitempty"`
	// Web is nil unless the node may take a shared address of the web entry.
	Web *WebEntry `cbor:"21,keyasint,omitempty"`
	// Provider has what the node may ask its cloud provider to route to it.
	Provider []ProviderClaim `cbor:"31,keyasint,omitempty"`
	// Unfit are the roles that the node cannot perform now. It is the last choice for their floating IPs.
	Unfit Role `cbor:"22,keyasint,omitempty"`
	// Fitness has the node's own faults, by which elections order the candidates for an external address.
	Fitness Fitness `cbor:"36,keyasint,omitempty" json:",omitzero"`
	// Resolvers has an entry for each network with a NetworkView.DNSBridge.
	Resolvers []LANResolver `cbor:"25,keyasint,omitempty"`
	// NoUpstream is set while the node cannot resolve outside names, so that no other leaves a `dns_address` to it.
	NoUpstream bool `cbor:"24,keyasint,omitempty"`
	// Speaker is nil unless the node announces routes.
	Speaker *Speaker `cbor:"28,keyasint,omitempty"`
	// DNS is nil on a node of an earlier release.
	DNS *NodeDNS `cbor:"23,keyasint,omitempty"`
	// Router is the MAC of the host's default gateway, by which sites with the same addresses are told apart. It is set
	// once the cluster spans sites.
	Router []byte `cbor:"26,keyasint,omitempty"`
	// Shutdown is since when the node is drained because its host shuts down. Each start of the daemon writes the
	// record without it, which returns the node to service.
	Shutdown spec.Time `cbor:"35,keyasint,omitempty"`
	// WebUI is how the node serves the web UI, so that its name resolves to a node that does.
	WebUI WebUIService `cbor:"37,keyasint,omitempty" json:",omitzero"`
	// NoIngress is set if the node has `ingress off`.
	NoIngress bool `cbor:"38,keyasint,omitempty" json:",omitzero"`
	// PlainPaths is set if the node has used public paths without encryption, before the upgrade or after `encryption
	// off`. Traffic between two such nodes goes on until encryption is on.
	PlainPaths bool `cbor:"39,keyasint,omitempty" json:",omitzero"`
}

// MaxCarried bounds Node.Carries.
const MaxCarried = 1024

// LAN is an address of a node's interface with the prefix of its segment.
type LAN struct {
	Addr netip.Prefix `cbor:"1,keyasint"` // e.g. 192.168.1.11/24
	MAC  []byte       `cbor:"2,keyasint"` // of the interface
}

// Validate implements value.
func (n *Node) Validate() error {
	for _, a := range append([]netip.Addr{n.Advertise, n.Underlay}, n.Public...) {
		if a.IsValid() && (a.Is4In6() || a.IsUnspecified() || a.IsMulticast()) {
			return fmt.Errorf("address %s: no host can have it", a)
		}
	}
	if len(n.Public) > MaxEndpoints {
		return fmt.Errorf("more than %d public addresses", MaxEndpoints)
	}
	if len(n.VTEPMAC) != 0 && len(n.VTEPMAC) != 6 {
		return fmt.Errorf("VTEP address: %d bytes, want 6", len(n.VTEPMAC))
	}
	if n.Name != "" && !word.IsLabel(n.Name) {
		return fmt.Errorf("name %q: not a DNS label", n.Name)
	}
	if err := checkPrefixes("on-link prefix", n.OnLink...); err != nil {
		return err
	}
	if len(n.Carries) > MaxCarried {
		return fmt.Errorf("connections to more than %d external addresses", MaxCarried)
	}
	if err := validateClaims(n.Provider); err != nil {
		return err
	}
	if err := n.Fitness.validate(); err != nil {
		return err
	}
	for _, l := range n.LANs {
		if !l.Addr.IsValid() || l.Addr.Addr().Is4In6() || len(l.MAC) != 0 && len(l.MAC) != 6 {
			return fmt.Errorf("LAN %s: not an address with a prefix length and a MAC", l.Addr)
		}
	}
	for _, r := range n.Resolvers {
		if r.Addr.Is6() || len(r.MAC) != 0 && len(r.MAC) != 6 {
			return fmt.Errorf("resolver of network %q: not an IPv4 address and a MAC", r.Network)
		}
	}
	if n.ServiceRange != (netip.Prefix{}) || n.ServiceRange6 != (netip.Prefix{}) {
		if err := spec.CheckRanges(n.ServiceRange, n.ServiceRange6); err != nil {
			return fmt.Errorf("service range %w", err)
		}
	}
	return n.Web.validate()
}

func nodeChanged(d *derivation, e edit) {
	id := e.new.ID.Owner
	d.dirty.nodes[id], d.dirty.ownership = true, true
	if _, ok := d.gone.epochs[id]; ok {
		d.dirty.forgotten = true
	}
	if id == d.Self && serviceRanges(e.old) != serviceRanges(e.new) {
		d.allServices() // their IPv6 addresses may change
	}
}

// serviceRanges returns the two ranges of service addresses in a node's record.
func serviceRanges(r *Record) (both [2]netip.Prefix) {
	if n, ok := valueOf[Node](r); ok {
		both = [2]netip.Prefix{n.ServiceRange, n.ServiceRange6}
	}
	return both
}

// The ports of a node whose record has none.
const (
	defaultGossipPort = 7946
	defaultSyncPort   = 7947
)

// SyncAt returns the node's sync port.
func (n *Node) SyncAt() uint16 { return cmp.Or(n.SyncPort, defaultSyncPort) }

// ListenPorts returns the ports on which a node takes packets from the other
// nodes: membership, synchronisation and tunnels. The zero NodeView has the
// default ports.
func (n *NodeView) ListenPorts() []spec.Port {
	gossip := cmp.Or(n.GossipPort, defaultGossipPort)
	out := []spec.Port{
		{Protocol: "tcp", Port: gossip}, {Protocol: "udp", Port: gossip},
		{Protocol: "tcp", Port: n.SyncAt()},
	}
	if n.WireGuard != nil {
		out = append(out, spec.Port{Protocol: "udp", Port: n.WireGuard.Port})
	}
	for _, p := range n.TunnelPorts {
		out = append(out, spec.Port{Protocol: "udp", Port: p})
	}
	if len(n.TunnelPorts) == 0 {
		out = append(out, spec.Port{Protocol: "udp", Port: spec.DefaultTunnelPort})
	}
	return out
}

// HostAddrs returns the addresses of a node's host, sorted. Those of its
// bridges are absent: they follow from its blocks.
func (n *Node) HostAddrs() []netip.Addr {
	out := append([]netip.Addr{n.Advertise, n.Underlay}, n.Addrs...)
	for _, l := range n.LANs {
		out = append(out, l.Addr.Addr())
	}
	out = slices.DeleteFunc(out, func(a netip.Addr) bool { return !a.IsValid() })
	slices.SortFunc(out, netip.Addr.Compare)
	return slices.Compact(out)
}
