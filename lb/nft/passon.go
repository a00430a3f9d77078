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
	// Duplicate sends an untracked copy of the packet to a neighbour, with its addresses as they are. Only the
	// families ip and ip6 have it.
	Duplicate struct {
		To    netip.Addr
		Index int // of the device
	}
)

func (MatchClosing) String() string { return "tcp flags & (fin | rst) != 0" }

func (s Duplicate) String() string { return fmt.Sprintf("dup to %s device %d", s.To, s.Index) }

func (c *compiler) closing() {
	const fin, rst = 1 << 0, 1 << 2
	c.add(load(expr.PayloadBaseTransportHeader, 13, 1, 1))
	c.mask([]byte{fin | rst})
	c.equal(true, 0)
}

func (c *compiler) duplicate(s Duplicate) {
	c.add(immediate(1, s.To.AsSlice()...), immediate(2, binary.NativeEndian.AppendUint32(nil, uint32(s.Index))...),
		&expr.Dup{RegAddr: 1, RegDev: 2, IsRegDevSet: true})
}
