package rtnl

import (
	"encoding/binary"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Of linux/netfilter/ipset/ip_set.h.
const ipsetProtocol, ipsetGetByIndex, ipsetAttrIndex = 7, 15, 11

// InIPSet reports whether an address is in the ipset that rules know by an index, in the calling thread's network
// namespace.
func InIPSet(index uint16, a netip.Addr) (bool, error) {
	name := ipsetName(index)
	if name == "" {
		return false, fmt.Errorf("the kernel does not name ipset %d", index)
	}
	return netlink.IpsetTest(name, &netlink.IPSetEntry{IP: a.AsSlice()})
}

// ipsetName returns the name of the set that a rule knows by its index; empty: the kernel does not tell.
func ipsetName(index uint16) string {
	req := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_IPSET<<8|ipsetGetByIndex, 0)
	req.AddData(&nl.Nfgenmsg{NfgenFamily: unix.AF_INET})
	req.AddData(nl.NewRtAttr(nl.IPSET_ATTR_PROTOCOL, []byte{ipsetProtocol}))
	req.AddData(nl.NewRtAttr(ipsetAttrIndex|unix.NLA_F_NET_BYTEORDER, binary.BigEndian.AppendUint16(nil, index)))
	msgs, err := req.Execute(unix.NETLINK_NETFILTER, 0)
	if err != nil || len(msgs) == 0 || len(msgs[0]) < nl.SizeofNfgenmsg {
		return ""
	}
	attrs, _ := nl.ParseRouteAttr(msgs[0][nl.SizeofNfgenmsg:]) // none after an error
	for _, a := range attrs {
		if a.Attr.Type == nl.IPSET_ATTR_SETNAME {
			return unix.ByteSliceToString(a.Value)
		}
	}
	return ""
}
