package nft

import (
	"encoding/binary"
	"net/netip"

	"github.com/google/nftables/expr"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"
)

// Reply answers ARP requests or neighbour solicitations for the addresses of a set, in a chain at the ingress of a
// device. It turns the frame into the answer and sends it back. nft has no words for such a rule.
type Reply struct {
	V      Version
	Set    string
	Index  int        // of the device
	MAC    [6]byte    // of the device
	Source netip.Addr // of an advertisement; invalid: the address that is asked for
}

func (s Reply) String() string {
	return [...]string{V4: "arp operation request reply arp daddr ip", V6: "icmpv6 type 135 reply @th,64,128"}[s.V] +
		" @" + s.Set
}

func (s Reply) exprs() []expr.Any {
	if s.V == V6 {
		return s.advertise()
	}
	return s.reply()
}

const inNetwork, inLink = expr.PayloadBaseNetworkHeader, expr.PayloadBaseLLHeader

// Neighbour discovery (RFC 4861 §4.3, §4.4, §4.6.1).
const (
	ndLen = 24 // without options

	solicitation, advertised = 135, 136

	flagSolicited, flagOverride uint32 = 1 << 30, 1 << 29

	optSource, optTarget = 1, 2
)

func load(base expr.PayloadBase, offset, size, reg uint32) expr.Any {
	return &expr.Payload{DestRegister: reg, Base: base, Offset: offset, Len: size}
}

func store(base expr.PayloadBase, offset, size, reg uint32) expr.Any {
	return &expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: reg, Base: base, Offset: offset, Len: size}
}

func equal(reg uint32, data ...byte) expr.Any {
	return &expr.Cmp{Op: expr.CmpOpEq, Register: reg, Data: data}
}

func immediate(reg uint32, data ...byte) expr.Any {
	return &expr.Immediate{Register: reg, Data: data}
}

// ofType is true of packets for this host with an Ethernet type.
func ofType(kind uint16) []expr.Any {
	ether := binary.BigEndian.AppendUint16(nil, kind)
	return []expr.Any{
		// meta protocol: one comparison for all other packets.
		&expr.Meta{Key: expr.MetaKeyPROTOCOL, Register: 1},
		equal(1, ether...),
		// meta pkttype != other: a promiscuous interface receives packets for other hosts.
		&expr.Meta{Key: expr.MetaKeyPKTTYPE, Register: 1},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: []byte{unix.PACKET_OTHERHOST}},
		// The Ethernet type as sent: one of another VLAN on this interface has a tag there.
		load(inLink, 12, 2, 1),
		equal(1, ether...),
	}
}

// back sends the packet out where it came in.
func (s Reply) back() []expr.Any {
	return []expr.Any{
		&expr.Counter{},
		immediate(1, binary.NativeEndian.AppendUint32(nil, uint32(s.Index))...),
		&expr.Dup{RegDev: 1, IsRegDevSet: true},
		&expr.Verdict{Kind: expr.VerdictDrop},
	}
}

// reply turns a request for an address of the set into its answer and sends it
// back. Offsets in the ARP packet: 6 operation, 8 sender MAC, 14 sender
// address, 18 target MAC, 24 target address.
func (s Reply) reply() []expr.Any {
	mac := append(s.MAC[:], 0, 0) // registers are filled in words
	rule := append(ofType(unix.ETH_P_ARP),
		load(inNetwork, 0, 8, 1),
		equal(1, 0, 1, 8, 0, 6, 4, 0, 1), // Ethernet, IPv4, lengths of addresses, request
		// arp saddr ip != @addrs: that is another host's announcement.
		load(inNetwork, 14, 4, 1),
		&expr.Lookup{SourceRegister: 1, SetName: s.Set, Invert: true},
		load(inNetwork, 24, 4, 1),
		&expr.Lookup{SourceRegister: 1, SetName: s.Set},
		load(inNetwork, 14, 4, 2),
		load(inNetwork, 8, 6, 3),
		store(inNetwork, 14, 4, 1),
		store(inNetwork, 24, 4, 2),
		store(inNetwork, 18, 6, 3),
		store(inLink, 0, 6, 3),
		immediate(1, mac...),
		store(inNetwork, 8, 6, 1),
		store(inLink, 6, 6, 1),
		immediate(1, 0, 2),
		store(inNetwork, 6, 2, 1),
	)
	return append(rule, s.back()...)
}

// advertise does the same for IPv6 (RFC 4861 §4.3, §4.4). Nearly all hosts send
// solicitations with one option, the sender's MAC; those are as long as the
// advertisement. Offsets in the packet: 4 length, 6 next header and hop limit, 8
// source, 24 destination, 40 type and code, 42 checksum, 44 flags, 48 target, 64
// the option.
//
// The checksum covers the addresses, where our source takes the place of the old destination. Newer
// kernels do not update it for writes to the IPv6 header (Linux commit c3716a3c4346). So the rule makes
// the same change in the target field, with the checksum, and then puts the target back.
func (s Reply) advertise() []expr.Any {
	summed := func(offset, size, reg uint32) expr.Any {
		return &expr.Payload{
			OperationType: expr.PayloadWrite, SourceRegister: reg, Base: expr.PayloadBaseTransportHeader,
			Offset: offset - ipv6.HeaderLen, Len: size, CsumType: expr.CsumTypeInet, CsumOffset: 2,
		}
	}
	const target, asker, mac, source = 1, 2, 3, 4
	rule := append(ofType(unix.ETH_P_IPV6),
		load(inNetwork, 6, 2, 1),
		equal(1, unix.IPPROTO_ICMPV6, 255), // 255: sent on this link
		load(inNetwork, 4, 2, 1),
		equal(1, 0, ndLen+8),
		load(inNetwork, ipv6.HeaderLen, 2, 1),
		equal(1, solicitation, 0),
		load(inNetwork, ipv6.HeaderLen+ndLen, 2, 1),
		equal(1, optSource, 1),
		// Not from ::, which is a probe, nor from @addrs, which another host has.
		load(inNetwork, 8, 16, asker),
		&expr.Cmp{Op: expr.CmpOpNeq, Register: asker, Data: make([]byte, 16)},
		&expr.Lookup{SourceRegister: asker, SetName: s.Set, Invert: true},
		load(inNetwork, 48, 16, target),
		&expr.Lookup{SourceRegister: target, SetName: s.Set},
		load(inLink, 6, 6, mac),
		store(inLink, 0, 6, mac),
		load(inNetwork, 24, 16, source),
		store(inNetwork, 48, 16, source),
		store(inNetwork, 24, 16, asker),
	)
	from := uint32(target)
	if s.Source.IsValid() {
		rule, from = append(rule, immediate(source, s.Source.AsSlice()...)), source
	}
	rule = append(rule,
		store(inNetwork, 8, 16, from),
		summed(48, 16, from),
		store(inNetwork, 48, 16, target),
		immediate(1, advertised, 0),
		summed(ipv6.HeaderLen, 2, 1),
		immediate(1, binary.BigEndian.AppendUint32(nil, flagSolicited|flagOverride)...),
		summed(44, 4, 1),
		immediate(1, append([]byte{optTarget, 1}, s.MAC[:]...)...),
		summed(ipv6.HeaderLen+ndLen, 8, 1),
		immediate(1, append(s.MAC[:], 0, 0)...),
		store(inLink, 6, 6, 1),
	)
	return append(rule, s.back()...)
}
