package dnsredirect

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/miekg/dns"
	"golang.org/x/sys/unix"
)

// Offsets in the IPv4 header, and from the start of the transport header.
const (
	source      = 12
	destination = 16

	destinationPort = 2
	queryName       = 8 + 12 // over UDP
)

// statement is a match or an action.
type statement = []expr.Any

var (
	accept = statement{&expr.Verdict{Kind: expr.VerdictAccept}}
	drop   = statement{&expr.Verdict{Kind: expr.VerdictDrop}}
)

func load(base expr.PayloadBase, offset, length int) *expr.Payload {
	return &expr.Payload{DestRegister: 1, Base: base, Offset: uint32(offset), Len: uint32(length)}
}

func equals(data []byte) *expr.Cmp { return &expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: data} }

func differs(data []byte) *expr.Cmp { return &expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: data} }

// within and outside take prefixes of whole bytes.
func within(field int, p netip.Prefix) statement {
	n := p.Bits() / 8
	return statement{load(expr.PayloadBaseNetworkHeader, field, n), equals(p.Addr().AsSlice()[:n])}
}

func outside(field int, p netip.Prefix) statement {
	n := p.Bits() / 8
	return statement{load(expr.PayloadBaseNetworkHeader, field, n), differs(p.Addr().AsSlice()[:n])}
}

func arrivesOn(link string) statement {
	name := make([]byte, unix.IFNAMSIZ)
	copy(name, link)
	return statement{&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1}, equals(name)}
}

func query(proto byte) statement {
	return statement{
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1}, equals([]byte{proto}),
		load(expr.PayloadBaseTransportHeader, destinationPort, 2), equals(binary.BigEndian.AppendUint16(nil, Embedded.Port())),
	}
}

// asksFor matches the name of a UDP query, in that very spelling. False: no rule can.
func asksFor(name string) (match statement, ok bool) {
	const registerSize = 16
	packed := make([]byte, 128) // old kernels have one byte for the offset
	n, err := dns.PackDomainName(name, packed, 0, nil, false)
	if err != nil {
		return nil, false
	}
	offset := queryName
	for part := range slices.Chunk(packed[:n], registerSize) {
		match = append(match, load(expr.PayloadBaseTransportHeader, offset, len(part)), equals(part))
		offset += len(part)
	}
	return match, true
}

// translated matches flows with a translated destination.
func translated() statement {
	const dstNAT = 1 << 5 // IPS_DST_NAT
	zero := make([]byte, 4)
	return statement{
		&expr.Ct{Key: expr.CtKeySTATUS, Register: 1},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: binary.NativeEndian.AppendUint32(nil, dstNAT), Xor: zero},
		differs(zero),
	}
}

// raise sets a flag by a packet from Embedded. A timeout of 0 never ends.
func raise(flag *nftables.Set, timeout time.Duration) statement {
	return statement{
		load(expr.PayloadBaseNetworkHeader, source, 4),
		&expr.Dynset{SrcRegKey: 1, SetName: flag.Name, SetID: flag.ID, Operation: unix.NFT_DYNSET_OP_UPDATE, Timeout: timeout},
	}
}

// raised matches packets to Embedded while a flag is set.
func raised(flag *nftables.Set) statement {
	return statement{
		load(expr.PayloadBaseNetworkHeader, destination, 4),
		&expr.Lookup{SourceRegister: 1, SetName: flag.Name, SetID: flag.ID},
	}
}

func dnat(to netip.Addr, port uint16) statement {
	return statement{
		&expr.Immediate{Register: 1, Data: to.AsSlice()},
		&expr.Immediate{Register: 2, Data: binary.BigEndian.AppendUint16(nil, port)},
		&expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: 1, RegProtoMin: 2},
	}
}

// rewrite replaces an address without conntrack.
func rewrite(field int, to netip.Prefix) statement {
	const checksum = 10
	return statement{
		&expr.Immediate{Register: 1, Data: to.Addr().AsSlice()},
		&expr.Payload{
			OperationType: expr.PayloadWrite, SourceRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: uint32(field), Len: 4,
			CsumType: expr.CsumTypeInet, CsumOffset: checksum, CsumFlags: unix.NFT_PAYLOAD_L4CSUM_PSEUDOHDR,
		},
	}
}
