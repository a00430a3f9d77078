package nft

import (
	"net/netip"
	"strings"
)

// Rule is a list of statements; the first that does not match ends it.
type Rule []Stmt

// Stmt is one statement of a rule. Every type below is printed in text.go, compiled
// for the kernel in compile.go and executed on virtual packets in trace.go.
type Stmt interface{ String() string }

// State is a set of states that conntrack can have a packet in.
type State uint8

const (
	Invalid     State = 1 << iota // conntrack cannot place it
	Established                   // of a flow that passed before
	Related                       // answers a packet without belonging to its flow, such as an ICMP error
	Untracked                     // kept out of conntrack, by Notrack or another program
)

func (s State) String() string {
	var names []string
	for i, name := range []string{"invalid", "established", "related", "untracked"} {
		if s&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, ",")
}

type (
	// MatchAddr compares an address with a prefix.
	MatchAddr struct {
		F      Field
		Not    bool
		Prefix netip.Prefix
	}
	// MatchProto compares the transport protocol.
	MatchProto struct{ Proto uint8 }
	// MatchPort compares a port; a match of the protocol comes before it.
	MatchPort struct {
		F    Field
		Port uint16
	}
	// MatchPortBelow matches source or destination ports below a number, or with Not all others.
	MatchPortBelow struct {
		F    Field
		Not  bool
		Port uint16
	}
	// MatchVNI matches a range of VXLAN's network identifiers (RFC 7348, section 5); a match of UDP comes before it.
	MatchVNI struct{ First, Last uint32 }
	// MatchICMP matches ICMP or ICMPv6 messages of a range of types.
	MatchICMP struct {
		V           Version
		First, Last uint8
	}
	// MatchFragment matches all fragments of a datagram, the first one too.
	MatchFragment struct{ V Version }
	// MatchIPv6 matches IPv6 packets; Bridged: frames of them, in table bridge.
	MatchIPv6 struct{ Bridged bool }
	// MatchVersion matches the packets of an IP version in a table of family inet.
	MatchVersion struct{ V Version }
	// MatchLocal matches when the address is one of the host's own.
	MatchLocal struct{ F Field }
	// MatchReturn matches packets whose destination is behind the interface that
	// they came by. With Marked, routing rules for the packet's mark count.
	MatchReturn struct {
		V      Version
		Marked bool
	}
	// MatchDNAT matches packets of flows with a translated destination.
	MatchDNAT struct{}
	// MatchHelper matches packets of flows whose content a conntrack helper reads, as that for FTP.
	MatchHelper struct{}
	// MatchAssured matches packets of connections in which both ends have answered, or with Not those of other
	// tracked ones.
	MatchAssured struct{ Not bool }
	// MatchState matches packets that are in one of the given states.
	MatchState struct{ States State }
	// MatchReply matches packets to where a flow began, or with Not those from there.
	MatchReply struct{ Not bool }
	// MatchMark matches packets of connections whose mark has any of the bits, or with Not none.
	// With Packet it looks at the packet's own mark.
	MatchMark struct {
		Not, Packet bool
		Bits        uint32
	}
	// SetMark sets bits in the mark of the packet or, with Conn, of its connection;
	// with Clear it clears them there.
	SetMark struct {
		Bits        uint32
		Conn, Clear bool
	}
	// MatchSyn matches TCP segments that open a connection, the answering
	// SYN+ACK too, or with Not all others. A match of the protocol comes before it.
	MatchSyn struct{ Not bool }
	// MatchGroup matches frames that came by a port of a link group, or with Not those that did
	// not.
	MatchGroup struct {
		Not   bool
		Group uint32
	}
	// MatchTagged matches frames with a second VLAN tag. The first one is not in the way of
	// other matches, which find nothing behind the second one. Provider: of IEEE 802.1ad.
	MatchTagged struct{ Provider bool }
	// MatchReceiver matches frames for one other machine, or with Host those for this host.
	MatchReceiver struct{ Host bool }
	// MatchDevice compares the name of a device. A trailing "*" matches any rest.
	MatchDevice struct {
		F       Field
		Not     bool
		Pattern string
	}
	// MatchRefusal matches the answer of TCP to a SYN for a closed port (RFC 9293 section 3.10.7.1). A match of the
	// protocol comes before it.
	MatchRefusal struct{}
	// Offload adds a connection to a flowtable, if both ends have answered and it is not translated.
	Offload struct{ Flowtable string }
	// MatchSet matches when the fields are in a set.
	MatchSet struct {
		Fields []Field
		Not    bool
		Set    string
	}
	// SetPriority sets the packet's priority to the value that a map has for the
	// fields; it does not match when the map has no such key.
	SetPriority struct {
		Fields []Field
		Map    string
	}
	// PutPriority sets the packet's priority to a class, which may be zero.
	PutPriority struct{ Class uint32 }
	// MatchPriority compares bits of the packet's priority.
	MatchPriority struct{ Mask, Value uint32 }
	// Unlearn deletes what Learn added.
	Unlearn struct {
		Fields []Field
		Map    string
	}
	// Learn adds an element with the packet's priority as value to a map. An
	// existing one keeps its value, and its timeout starts again.
	Learn struct {
		Fields  []Field
		Map     string
		Seconds uint32
	}
	// Note adds an element without a value to a set, or starts its timeout again.
	Note struct {
		Fields  []Field
		Set     string
		Seconds uint32
	}
	// Vmap continues in the chain that a map has for a field.
	Vmap struct {
		F   Field
		Map string
	}
	// DNATMap rewrites the destination to what a map gives: address and port or,
	// with KeepPort, the address.
	DNATMap struct {
		V        Version
		Fields   []Field
		Map      string
		KeepPort bool
	}
	// DNATAddr rewrites the destination address.
	DNATAddr struct{ Addr netip.Addr }
	// SNATAddr rewrites the source address.
	SNATAddr struct{ Addr netip.Addr }
	// Masquerade rewrites the source to the outgoing device's address and a
	// random port.
	Masquerade struct{}
	// Reject refuses: with a TCP reset or, for packets of one version, as port
	// unreachable; with Protocol, of IPv4 only, as protocol unreachable; with Host as host unreachable.
	// With AnyVersion it refuses both as port unreachable, which only tables of the family inet can.
	Reject struct {
		Reset      bool
		V          Version
		Protocol   bool
		Host       bool
		AnyVersion bool
	}
	// Notrack keeps the packet out of conntrack and so out of NAT.
	Notrack struct{}
	// SetHops overwrites the hop limit, or TTL, of a packet of one version.
	SetHops struct {
		V    Version
		Hops uint8
	}
	// Count counts the packets that reach it.
	Count struct{}
	// ClampMSS lowers the maximum segment size, if the packet has the option,
	// to what the MTUs of the routes to its destination and back to its source
	// allow; the kernel never raises it (nft_exthdr_tcp_set_eval). A Size
	// other than 0 takes the place of the routes.
	ClampMSS struct{ Size uint16 }
	// Lift sends a bridged packet to the MAC that a map gives, as if it had
	// been sent to this host.
	Lift struct {
		Fields []Field
		Map    string
	}
	// Do ends the rule: accept, drop, return, or jump or goto a chain.
	Do struct {
		Verb  string
		Chain string
	}
)

// AllBits is the mask that compares a whole priority.
const AllBits = ^uint32(0)

// The verdicts that name no chain.
var (
	Accept = Do{Verb: "accept"}
	Drop   = Do{Verb: "drop"}
	Return = Do{Verb: "return"}
)

// Jump runs a chain and comes back.
func Jump(chain string) Do { return Do{"jump", chain} }

// GoTo continues in a chain.
func GoTo(chain string) Do { return Do{"goto", chain} }

// In matches when the fields are in a set.
func In(set string, fields ...Field) MatchSet { return MatchSet{Fields: fields, Set: set} }

// NotIn matches when the fields are not in a set.
func NotIn(set string, fields ...Field) MatchSet {
	return MatchSet{Fields: fields, Not: true, Set: set}
}

// EchoRequest matches a ping.
func EchoRequest(v Version) MatchICMP {
	t := [...]uint8{V4: 8, V6: 128}[v]
	return MatchICMP{v, t, t}
}
