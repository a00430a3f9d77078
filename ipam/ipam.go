// Package ipam decides who owns which part of an address range and which
// address is given out next: for workloads, for service VIPs and for node ports.
//
// It is pure over snapshots. Every decision is a function of a
// *state.Snapshot and gives []state.Op, to be run inside state.Store.Write, so
// that picking an address and recording it are one durable transaction. Only
// Grow and ServeAsk, the two ends of a donation, hold a store.
//
//	ring "pods"  10.244.0.0/16                     who may give out what
//	├─ 10.244.0.0/17    node1  gen 1               (Range records, Resolve)
//	└─ 10.244.128.0/17  node2  gen 2, from node1
//	     ├─ 10.244.128.0/24  opened: a pod CIDR    what is routed
//	     │    ├─ .1  gateway                       (Block records, Ahead)
//	     │    └─ .2  endpoint db-0                 what is in use
//	     └─ 10.244.129.0/24 … spare                (Endpoint, Lease: Allocate)
//
// # A node that is gone for good
//
// Its ranges move only by Forget, which breaks the rule below: the record is not
// written by the owner. Claim says which steps make that safe. What was taken
// over rests before anything in it is given out (DefaultQuarantine). When the
// node comes back, it yields (GiveWay), and so does a node beyond the majority
// that had space from the dead one alone. A node that comes back before its
// takeover is known keeps its space. Orphans finds what is in the wrong place
// meanwhile.
//
// # Why two nodes never give out the same address
//
// A ring is a set of Range records. Where ranges overlap, the one with the
// higher generation owns the addresses that both cover. Only the owner of
// addresses writes a record over them, and it writes one record: "from now on
// this prefix is yours", with a generation above everything that it overlaps.
// So the records over any one address form a chain in which each link was
// written by the owner that the link before names. A node that does not know
// the end of the chain sees an earlier owner; that can only be itself if it
// gave the address away, and then it wrote the next link and knows it. Hence
// no partial, late or reordered view makes two nodes owners of
// one address, and no quorum is asked for anything.
//
// The whole of a new ring goes to one node: the founder of the cluster, or for
// rings that appear later the node that has the right to make rings (see
// Bootstrap), which is handed on only by a node that leaves (see HandOver).
package ipam

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"go4.org/netipx"

	"nodenet/internal/state"
	"nodenet/spec"
)

// Errors that callers branch on, with errors.Is.
var (
	// ErrNeedSpace: this node's part of the ring is used up, or does not hold
	// the wanted range. Call Grow and try again; see NeedSpaceError.
	ErrNeedSpace = errors.New("no space of our own")
	// ErrExhausted: nobody that could be asked has anything left.
	ErrExhausted = errors.New("no space left")
	// ErrInUse: the wanted address or range is held; the message says by whom.
	ErrInUse = errors.New("in use")
	// ErrNotOurs: the wanted address lies in a block that another node opened.
	ErrNotOurs = errors.New("belongs to another node")
	// ErrNoRing: no record of the ring is here yet. The node has not synced,
	// or nobody has bootstrapped the ring.
	ErrNoRing = errors.New("no ring yet")
	// ErrGiveWay: self holds space that is another's by now; what GiveWay
	// returns comes first.
	ErrGiveWay = errors.New("this node has yet to give up space that is another's")
)

// outside is the error for what lies outside of a range. It is an ErrNotOurs that no node has.
type outside string

func (o outside) Error() string        { return "outside of " + string(o) }
func (o outside) Is(target error) bool { return target == ErrNotOurs }

// NeedSpaceError is ErrNeedSpace with what to ask for.
type NeedSpaceError struct {
	Ring string
	// Want is the range that is needed; the zero value means any.
	Want netip.Prefix
	// Optional means that the allocation also works without it, once Picker.MayAsk is false.
	Optional bool
}

func (e *NeedSpaceError) Error() string {
	if e.Want.IsValid() {
		return fmt.Sprintf("%s: %s is not ours: %v", title(e.Ring), e.Want, ErrNeedSpace)
	}
	return fmt.Sprintf("%s: %v", title(e.Ring), ErrNeedSpace)
}

// Is makes errors.Is(err, ErrNeedSpace) true.
func (e *NeedSpaceError) Is(target error) bool { return target == ErrNeedSpace }

// Spec describes a ring that should exist.
type Spec struct {
	Ring   string       `cbor:"1,keyasint"`
	Prefix netip.Prefix `cbor:"4,keyasint,omitempty"`
	// Block is the prefix length of the unit in which space changes hands.
	// Zero: for the services and node-port rings single addresses, for a
	// network DefaultBlock.
	Block int `cbor:"5,keyasint,omitempty"`
	// First and Last bound the part of the ring that is of any use (the
	// configured node ports). Zero: the whole prefix.
	First netip.Addr `cbor:"7,keyasint,omitempty"`
	Last  netip.Addr `cbor:"8,keyasint,omitempty"`
	// Deputy is the part of the prefix that only the deputy may create; zero: none.
	Deputy netip.Prefix `cbor:"10,keyasint,omitzero"`
	// Reserved addresses are nobody's to have: the resolver's.
	Reserved []netip.Addr `cbor:"-"`
}

// NetworkSpec returns the ring of a network. Local networks have none: the
// caller must leave them out.
func NetworkSpec(n spec.Network) Spec {
	return Spec{Ring: n.Name, Prefix: n.Prefix.Masked(), Block: BlockBits(n), Deputy: deputyShare(&n)}
}

// ServicesSpec returns the ring of the service VIPs; reserved as in Picker.VIP.
func ServicesSpec(prefix netip.Prefix, reserved ...netip.Addr) Spec {
	return Spec{Ring: state.RingServices, Prefix: prefix.Masked(), Reserved: reserved}
}

// NodePortsSpec returns the ring of the node ports, of which only first to
// last (inclusive) are ever asked for.
func NodePortsSpec(first, last uint16) Spec {
	return Spec{Ring: state.RingNodePorts, Prefix: portRing, First: PortAddr(first), Last: PortAddr(last)}
}

// Specs returns the rings that services and networks take their space from:
// those of the VIPs and node ports first.
func Specs(r spec.ServiceRange, networks ...spec.Network) []Spec {
	specs := []Spec{ServicesSpec(r.Prefix, r.DNS), NodePortsSpec(r.NodePorts.First, r.NodePorts.Last)}
	for _, nw := range networks {
		if !nw.Local() {
			specs = append(specs, NetworkSpec(nw))
		}
	}
	return specs
}

// LeaseClient returns the ID by which the allocator knows a DHCP client.
func LeaseClient(mac string) string { return "dhcp/" + mac }

// BlockBits returns the prefix length of the blocks that nodes open on a
// network: Network.Block, or DefaultBlock where it is zero or makes no sense.
// On a Local network it is the length of the whole prefix.
func BlockBits(n spec.Network) int {
	if n.Local() {
		return n.Prefix.Bits()
	}
	if n.Block < n.Prefix.Bits() || n.Block > n.Prefix.Addr().BitLen() {
		return DefaultBlock(n.Prefix)
	}
	return n.Block
}

// DefaultBlock returns the block length used where none is configured: /24,
// for IPv6 /112, and the prefix itself where that is smaller.
func DefaultBlock(p netip.Prefix) int {
	if p.Addr().Is4() {
		return max(24, p.Bits())
	}
	return max(112, p.Bits())
}

// useful is the part of the ring that is of any use. The ring of a network also has the
// ranges that the network had before.
func (s Spec) useful() []netipx.IPRange {
	if s.First.IsValid() && s.Last.IsValid() {
		return []netipx.IPRange{netipx.IPRangeFrom(s.First, s.Last)}
	}
	return []netipx.IPRange{rangeOf(s.Prefix)}
}

// unit is the prefix length in which the space of a ring changes hands.
func (s Spec) unit() int {
	bits := s.Prefix.Addr().BitLen()
	switch {
	case s.Ring == state.RingServices || s.Ring == state.RingNodePorts:
		return bits
	case s.Block <= 0 || s.Block > bits:
		return DefaultBlock(s.Prefix)
	}
	return s.Block
}

// RangeKey returns the record key of a range. It names ring ID and owner
// besides "<ring>/<prefix>": records of two rings, or two claims to one prefix
// (contested), must be kept side by side to be seen, and a key holds only one.
func RangeKey(r state.Range) string {
	return fmt.Sprintf("%s/%s/%s/%s", r.Ring, r.Prefix, r.RingID, r.Owner)
}

func rangeOp(r state.Range, gen uint64) state.Op {
	op := state.Put(state.Ring, state.KindRing, RangeKey(r), r)
	op.Gen = gen
	return op
}

func blockKey(network string, p netip.Prefix) string { return network + "/" + p.String() }

func endpointKey(node state.NodeID, id string) state.ID {
	return state.ID{Class: state.Owner, Kind: state.KindEndpoint, Owner: node, Key: id}
}

// title names a ring for people.
func title(ring string) string {
	switch ring {
	case state.RingServices:
		return "services"
	case state.RingNodePorts:
		return "node ports"
	case ringSeat, ringDeputy:
		return "the right to create rings"
	}
	return "network " + ring
}

// nodeName returns the name of a node, or the start of its ID.
func nodeName(sn *state.Snapshot, id state.NodeID) string {
	n, ok := state.Lookup[state.Node](sn, state.SelfID(id))
	if ok && n.Name != "" {
		return n.Name
	}
	return id.Short()
}

// who names an endpoint for an error message.
func who(ep *state.Endpoint) string {
	name := ep.Name
	if name == "" {
		name = ep.ID
	}
	return strings.TrimPrefix(ep.Namespace+"/"+name, "/")
}
