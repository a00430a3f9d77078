package nft

import (
	"encoding/binary"
	"fmt"
	"net/netip"

	"github.com/google/nftables/expr"
)

// DNATPort rewrites the destination's address and port. A match of the protocol comes before it. It is for tables that
// Trace never runs.
type DNATPort struct{ To netip.AddrPort }

func (s DNATPort) String() string {
	return fmt.Sprintf("dnat %s to %s", VersionOf(s.To.Addr()).Header(), s.To)
}

func (c *compiler) dnatPort(s DNATPort) {
	v := VersionOf(s.To.Addr())
	c.need(v)
	c.add(immediate(1, s.To.Addr().AsSlice()...), immediate(2, binary.BigEndian.AppendUint16(nil, s.To.Port())...),
		&expr.NAT{Type: expr.NATTypeDestNAT, Family: nfproto(v), RegAddrMin: 1, RegProtoMin: 2})
}
