package nft

import (
	"fmt"
	"net/netip"
)

// Version is a version of the Internet Protocol.
type Version uint8

const (
	V4 Version = iota
	V6
)

// Versions lists both, to make everything twice.
var Versions = [...]Version{V4, V6}

// VersionOf returns the version of an address. The invalid address means every
// IPv4 address of the host.
func VersionOf(a netip.Addr) Version {
	if a.Is6() {
		return V6
	}
	return V4
}

// Header is how nft names the version's header.
func (v Version) Header() string {
	if v == V6 {
		return "ip6"
	}
	return "ip"
}

// Name is that of a set or a chain which exists for each version.
func (v Version) Name(base string) string {
	if v == V6 {
		return base + "6"
	}
	return base
}

// Field is a part of a packet, or of the kernel's data about it.
type Field struct {
	ID  FieldID
	Mod uint32  // of FieldSlot and FieldHash: a number below Mod
	V   Version // of an address
}

// FieldID names a field.
type FieldID uint8

const (
	FieldSaddr FieldID = iota + 1
	FieldDaddr
	FieldProto
	FieldSport
	FieldDport
	FieldIif
	FieldOif
	FieldRouteOif  // that the route to the destination has; for prerouting
	FieldOrigDaddr // destination before translation
	FieldOrigDport
	FieldSlot
	FieldHash     // of the client's address, below Mod; the same on every node
	FieldPriority // the packet's

	// Of frames on a bridge; Trace has none.
	FieldKind // of the port: the type of link
	FieldEther
	FieldEtherDaddr
	FieldArpEther // the sender's, in an ARP packet
	FieldArpAddr
	FieldArpTarget // the address that an ARP packet asks for
	FieldSource6   // the source again, to be compared with FieldTarget6
	FieldTarget6   // of a neighbour solicitation or advertisement
)

// The fields that need no version or modulus.
var (
	Proto = Field{ID: FieldProto}
	Sport = Field{ID: FieldSport}
	Dport = Field{ID: FieldDport}
	Iif   = Field{ID: FieldIif}
	Oif   = Field{ID: FieldOif}

	RouteOif  = Field{ID: FieldRouteOif}
	OrigDport = Field{ID: FieldOrigDport}
	Priority  = Field{ID: FieldPriority}

	IifKind    = Field{ID: FieldKind}
	EtherSaddr = Field{ID: FieldEther}
	EtherDaddr = Field{ID: FieldEtherDaddr}
	ArpEther   = Field{ID: FieldArpEther}
	ArpAddr    = Field{ID: FieldArpAddr}
	ArpTarget  = Field{ID: FieldArpTarget}
	Source6    = Field{ID: FieldSource6, V: V6}
	Target6    = Field{ID: FieldTarget6, V: V6}
)

// Saddr, Daddr and OrigDaddr are the addresses of a packet of the version.
func (v Version) Saddr() Field     { return Field{ID: FieldSaddr, V: v} }
func (v Version) Daddr() Field     { return Field{ID: FieldDaddr, V: v} }
func (v Version) OrigDaddr() Field { return Field{ID: FieldOrigDaddr, V: v} }

func (f Field) String() string {
	switch h := f.V.Header(); f.ID {
	case FieldSaddr:
		return h + " saddr"
	case FieldDaddr:
		return h + " daddr"
	case FieldOrigDaddr:
		return "ct original " + h + " daddr"
	case FieldSlot:
		return fmt.Sprintf("numgen random mod %d", f.Mod)
	case FieldHash:
		return fmt.Sprintf("jhash %s saddr mod %d seed 0x%x", h, f.Mod, uint32(hashSeed))
	}
	return [...]string{FieldProto: "meta l4proto", FieldSport: "th sport", FieldDport: "th dport", FieldIif: "iifname",
		FieldOif: "oifname", FieldRouteOif: "fib daddr oifname",
		FieldOrigDport: "ct original proto-dst", FieldPriority: "meta priority",
		FieldKind: "meta iifkind", FieldEther: "ether saddr", FieldEtherDaddr: "ether daddr", FieldArpEther: "arp saddr ether",
		FieldArpAddr: "arp saddr ip", FieldArpTarget: "arp daddr ip", FieldSource6: "@nh,64,128", FieldTarget6: "@th,64,128"}[f.ID]
}

func (f Field) size() int {
	switch f.ID {
	case FieldIif, FieldOif, FieldRouteOif, FieldKind, FieldSource6, FieldTarget6:
		return 16
	case FieldEther, FieldEtherDaddr, FieldArpEther:
		return 8
	}
	if f.isAddr() && f.V == V6 {
		return 16
	}
	return 4
}

func (f Field) isAddr() bool {
	return f.ID == FieldSaddr || f.ID == FieldDaddr || f.ID == FieldOrigDaddr
}

// versioned reports whether it can be had of packets of one version only.
func (f Field) versioned() bool {
	return f.isAddr() || f.ID == FieldHash || f.V == V6
}

// IP protocol numbers (IANA) that rules name.
const (
	ICMP   uint8 = 1
	TCP    uint8 = 6
	UDP    uint8 = 17
	SCTP   uint8 = 132
	ICMPv6 uint8 = 58
)

var protocols = map[string]uint8{"tcp": TCP, "udp": UDP, "sctp": SCTP, "icmp": ICMP, "ipv6-icmp": ICMPv6}

// ProtoName is the name that nft has for a protocol, or its number.
func ProtoName(p uint8) string {
	for name, n := range protocols {
		if n == p {
			return name
		}
	}
	return fmt.Sprint(p)
}

// ICMPOf is the protocol number of the ICMP of a version.
func ICMPOf(v Version) uint8 { return [...]uint8{V4: ICMP, V6: ICMPv6}[v] }
