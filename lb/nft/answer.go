package nft

import (
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// Answer makes a question for the MAC of an address the answer to it: an ARP request or, after a match of these, a
// neighbour solicitation by a machine that has an address itself. The map has the MACs. The bridge then sends the
// frame back by the port that it came from, which has to be in hairpin mode. nft has no words for such a rule.
type Answer struct {
	V   Version
	Map string
}

func (s Answer) String() string {
	return [...]string{V4: "arp operation request answer arp daddr ip", V6: "icmpv6 type 135 answer @th,64,128"}[s.V] +
		" map @" + s.Map
}

// part is a number of bytes of a frame.
type part struct {
	base   expr.PayloadBase
	offset uint32
	length uint32
}

// answer compiles Answer. Registers are those of four bytes each.
func (c *compiler) answer(s Answer) {
	const mac, target, asker, port, constant = 0, 4, 8, 12, 14 // port: the source of the frame
	link := func(offset, length uint32) part { return part{expr.PayloadBaseLLHeader, offset, length} }
	head := func(offset, length uint32) part { return part{expr.PayloadBaseNetworkHeader, offset, length} }
	body := func(offset, length uint32) part { return part{expr.PayloadBaseTransportHeader, offset, length} }
	load := func(reg int, p part) {
		c.add(&expr.Payload{DestRegister: register(reg), Base: p.base, Offset: p.offset, Len: p.length})
	}
	is := func(p part, data ...byte) {
		load(constant, p)
		c.add(&expr.Cmp{Op: expr.CmpOpEq, Register: register(constant), Data: data})
	}
	unsummed := func(reg int, p part) *expr.Payload {
		return &expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: register(reg), Base: p.base, Offset: p.offset,
			Len: p.length}
	}
	write := func(reg int, p part) {
		e := unsummed(reg, p)
		if p.base == expr.PayloadBaseTransportHeader { // ICMPv6
			e.CsumType, e.CsumOffset = expr.CsumTypeInet, 2
		}
		c.add(e)
	}
	set := func(p part, data ...byte) {
		c.add(&expr.Immediate{Register: register(constant), Data: data})
		write(constant, p)
	}
	find := func(p part) {
		load(target, p)
		c.add(&expr.Lookup{SourceRegister: register(target), DestRegister: register(mac), IsDestRegSet: true, SetName: s.Map})
	}
	if s.V == V4 { // RFC 826
		c.arp = true
		c.protocol(unix.ETH_P_ARP)
		is(head(6, 2), 0, 1)
		find(head(24, 4))
		load(asker, head(8, 10)) // MAC and address
		set(head(6, 2), 0, 2)
		write(mac, head(8, 6))
		write(target, head(14, 4))
		write(asker, head(18, 10))
	} else { // RFC 4861 sections 4.3, 4.4 and 4.6.1
		c.need(V6)
		is(head(4, 2), 0, 24+8) // with one option and no extension header
		is(body(24, 2), 1, 1)   // the source's MAC
		find(body(8, 16))
		// The checksum covers the addresses, where the target takes the place of the old destination. Newer kernels
		// do not update it for writes to the IPv6 header (Linux commit c3716a3c4346), so the body has that change too.
		load(asker, head(24, 16))
		c.add(unsummed(asker, body(8, 16)))
		write(target, body(8, 16))
		load(asker, head(8, 16))
		write(target, head(8, 16))
		write(asker, head(24, 16))
		set(body(0, 2), 136, 0)
		set(body(4, 4), 0x60, 0, 0, 0) // solicited, override
		set(body(24, 2), 2, 1)         // the target's MAC
		write(mac, body(26, 6))
	}
	load(port, link(6, 6))
	write(port, link(0, 6))
	c.add(&expr.Immediate{Register: register(constant), Data: []byte{unix.PACKET_HOST}},
		&expr.Meta{Key: expr.MetaKeyPKTTYPE, SourceRegister: true, Register: register(constant)})
}
