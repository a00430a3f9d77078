// Package nd builds the IPv6 packets of neighbour discovery (RFC 4861) for packet sockets.
package nd

import (
	"encoding/binary"
	"net/netip"

	"github.com/mdlayher/ndp"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"
)

// Packet returns a message with its IPv6 header. It panics if an address is not IPv6.
func Packet(m ndp.Message, src, dst netip.Addr) []byte {
	body, err := ndp.MarshalMessageChecksum(m, src, dst)
	if err != nil {
		panic(err)
	}
	b := make([]byte, ipv6.HeaderLen, ipv6.HeaderLen+len(body))
	b[0] = ipv6.Version << 4
	binary.BigEndian.PutUint16(b[4:], uint16(len(body)))
	b[6], b[7] = unix.IPPROTO_ICMPV6, 255
	copy(b[8:], src.AsSlice())
	copy(b[24:], dst.AsSlice())
	return append(b, body...)
}
