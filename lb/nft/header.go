package nft

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// These statements are for tables that Trace never runs.
type (
	// MatchBytes compares the bytes at an offset from the start of the transport header.
	MatchBytes struct {
		Offset uint32
		Bytes  []byte
	}
	// SetAddr replaces an IPv4 address without conntrack.
	SetAddr struct {
		F    Field
		Addr netip.Addr
	}
	// DNATPort rewrites the destination's address and port. A match of the protocol comes before it.
	DNATPort struct{ To netip.AddrPort }
)

func (s MatchBytes) String() string {
	return fmt.Sprintf("@th,%d,%d 0x%x", 8*s.Offset, 8*len(s.Bytes), s.Bytes)
}

func (s SetAddr) String() string { return fmt.Sprintf("%s set %s", s.F, s.Addr) }

func (s DNATPort) String() string {
	return fmt.Sprintf("dnat %s to %s", VersionOf(s.To.Addr()).Header(), s.To)
}

func (c *compiler) matchBytes(s MatchBytes) {
	const registerSize = 16
	offset := s.Offset
	for part := range slices.Chunk(s.Bytes, registerSize) {
		c.add(load(expr.PayloadBaseTransportHeader, offset, uint32(len(part)), 1))
		c.equal(false, part...)
		offset += registerSize
	}
}

func (c *compiler) setAddr(s SetAddr) {
	const checksum = 10
	at := header(1, s.F)
	c.need(V4)
	c.add(immediate(1, s.Addr.AsSlice()...),
		&expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: 1, Base: at.Base, Offset: at.Offset, Len: at.Len,
			CsumType: expr.CsumTypeInet, CsumOffset: checksum, CsumFlags: unix.NFT_PAYLOAD_L4CSUM_PSEUDOHDR})
}

func (c *compiler) dnatPort(s DNATPort) {
	v := VersionOf(s.To.Addr())
	c.need(v)
	c.add(immediate(1, s.To.Addr().AsSlice()...), immediate(2, binary.BigEndian.AppendUint16(nil, s.To.Port())...),
		&expr.NAT{Type: expr.NATTypeDestNAT, Family: nfproto(v), RegAddrMin: 1, RegProtoMin: 2})
}
