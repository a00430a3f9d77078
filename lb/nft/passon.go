package nft

import (
	"encoding/binary"
	"fmt"
	"net/netip"

	"github.com/google/nftables/expr"
)

// These statements are for tables that Trace never runs.
type (
	// MatchClosing matches TCP segments with FIN or RST. A match of the protocol comes before it.
	MatchClosing struct{}
	// MatchPush matches TCP segments with PSH or FIN. A match of the protocol comes before it.
	MatchPush struct{}
	// MatchLonger matches packets by their length in bytes, with the IP header.
	MatchLonger struct{ Than uint32 }
	// Forget deletes what Note has added, and goes on whether it was there or not.
	Forget struct {
		Fields []Field
		Set    string
	}
	// Duplicate sends an untracked copy of the packet to a neighbour, with its addresses as they are. Only the
	// families ip and ip6 have it.
	Duplicate struct {
		To    netip.Addr
		Index int // of the device; 0: that of the route to To
	}
	// MatchTTL matches a range of TTLs, or with IPv6 of hop limits.
	MatchTTL struct {
		V        Version
		Min, Max uint8
	}
	// SetTTL replaces the TTL or hop limit.
	SetTTL struct {
		V   Version
		TTL uint8
	}
)

func (MatchClosing) String() string { return "tcp flags & (fin | rst) != 0" }

func (MatchPush) String() string { return "tcp flags & (fin | psh) != 0" }

func (s MatchLonger) String() string { return fmt.Sprintf("meta length > %d", s.Than) }

func (s Forget) String() string { return fmt.Sprintf("delete @%s { %s }", s.Set, concat(s.Fields)) }

func (s Duplicate) String() string { return fmt.Sprintf("dup to %s device %d", s.To, s.Index) }

func (s MatchTTL) String() string { return fmt.Sprintf("%s %d-%d", ttlName[s.V], s.Min, s.Max) }

func (s SetTTL) String() string { return fmt.Sprintf("%s set %d", ttlName[s.V], s.TTL) }

var (
	ttlName   = [...]string{V4: "ip ttl", V6: "ip6 hoplimit"}
	ttlOffset = [...]uint32{V4: 8, V6: 7}
)

func (c *compiler) matchTTL(s MatchTTL) {
	c.add(load(expr.PayloadBaseNetworkHeader, ttlOffset[s.V], 1, 1),
		&expr.Range{Op: expr.CmpOpEq, Register: 1, FromData: []byte{s.Min}, ToData: []byte{s.Max}})
}

// setTTL writes IPv4's TTL together with the protocol, because the checksum is updated in units of two bytes.
func (c *compiler) setTTL(s SetTTL) {
	write := &expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: 1, Base: expr.PayloadBaseNetworkHeader,
		Offset: ttlOffset[s.V], Len: 1}
	if s.V == V6 {
		c.add(immediate(1, s.TTL), write)
		return
	}
	write.Len, write.CsumType, write.CsumOffset = 2, expr.CsumTypeInet, 10
	c.add(&expr.Payload{DestRegister: 1, Base: write.Base, Offset: write.Offset, Len: 2},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 2, Mask: []byte{0, 0xff}, Xor: []byte{s.TTL, 0}}, write)
}

// Flags of a TCP header.
const tcpFIN, tcpRST, tcpPSH = 1 << 0, 1 << 2, 1 << 3

func (c *compiler) anyFlag(flags byte) {
	c.add(load(expr.PayloadBaseTransportHeader, 13, 1, 1))
	c.mask([]byte{flags})
	c.equal(true, 0)
}

// longer converts the length first, because the kernel compares bytes.
func (c *compiler) longer(s MatchLonger) {
	c.add(&expr.Meta{Key: expr.MetaKeyLEN, Register: 1},
		&expr.Byteorder{SourceRegister: 1, DestRegister: 1, Op: expr.ByteorderHton, Len: 4, Size: 4},
		&expr.Cmp{Op: expr.CmpOpGt, Register: 1, Data: binary.BigEndian.AppendUint32(nil, s.Than)})
}

func (c *compiler) forget(s Forget) {
	const opDelete = 2 // NFT_DYNSET_OP_DELETE, since Linux 5.4
	c.load(s.Fields...)
	c.add(&expr.Dynset{SetName: s.Set, Operation: opDelete, SrcRegKey: register(0)})
}

func (c *compiler) duplicate(s Duplicate) {
	if s.Index == 0 {
		c.add(immediate(1, s.To.AsSlice()...), &expr.Dup{RegAddr: 1})
		return
	}
	c.add(immediate(1, s.To.AsSlice()...), immediate(2, binary.NativeEndian.AppendUint32(nil, uint32(s.Index))...),
		&expr.Dup{RegAddr: 1, RegDev: 2, IsRegDevSet: true})
}
