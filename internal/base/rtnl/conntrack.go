package rtnl

import (
	"encoding/binary"
	"net/netip"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// TCPTuple returns the attribute by which ctnetlink names a direction of a connection, such as nl.CTA_TUPLE_ORIG.
func TCPTuple(direction int, from, to netip.AddrPort) *nl.RtAttr {
	source := nl.CTA_IP_V4_SRC
	destination := nl.CTA_IP_V4_DST
	if from.Addr().Is6() {
		source = nl.CTA_IP_V6_SRC
		destination = nl.CTA_IP_V6_DST
	}
	tuple := nl.NewRtAttr(unix.NLA_F_NESTED|direction, nil)
	addrs := tuple.AddRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_IP, nil)
	addrs.AddRtAttr(source, from.Addr().AsSlice())
	addrs.AddRtAttr(destination, to.Addr().AsSlice())
	ports := tuple.AddRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_PROTO, nil)
	ports.AddRtAttr(nl.CTA_PROTO_NUM, []byte{unix.IPPROTO_TCP})
	ports.AddRtAttr(nl.CTA_PROTO_SRC_PORT, nl.BEUint16Attr(from.Port()))
	ports.AddRtAttr(nl.CTA_PROTO_DST_PORT, nl.BEUint16Attr(to.Port()))
	return tuple
}

// ParseTuple reads one direction of a flow.
func ParseTuple(b []byte) (proto uint8, src, dst netip.AddrPort) {
	var addrs [2]netip.Addr // source, destination
	var ports [2]uint16
	for typ, part := range Attributes(b) {
		for attr, v := range Attributes(part) {
			to := 0
			switch {
			case typ == nl.CTA_TUPLE_IP:
				if attr == nl.CTA_IP_V4_DST || attr == nl.CTA_IP_V6_DST {
					to = 1
				}
				addrs[to], _ = netip.AddrFromSlice(v)
			case typ == nl.CTA_TUPLE_PROTO && attr == nl.CTA_PROTO_NUM && len(v) == 1:
				proto = v[0]
			case typ == nl.CTA_TUPLE_PROTO && (attr == nl.CTA_PROTO_SRC_PORT || attr == nl.CTA_PROTO_DST_PORT) && len(v) == 2:
				ports[attr-nl.CTA_PROTO_SRC_PORT] = binary.BigEndian.Uint16(v)
			}
		}
	}
	return proto, netip.AddrPortFrom(addrs[0].Unmap(), ports[0]), netip.AddrPortFrom(addrs[1].Unmap(), ports[1])
}
