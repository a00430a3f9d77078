// Package conntrack reads and changes the kernel's connection tracking table. The netlink library
// reads ports of TCP and UDP only, so this package has a parser of its own.
package conntrack

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
)

// Table is the table of the calling thread's network namespace. It is safe for concurrent use. Most methods
// read all flows of an IP version: ctnetlink cannot filter by the address that answers.
type Table struct{}

// Connection is a tracked connection. Where Target differs from Dest, the destination
// was translated.
type Connection struct {
	Proto     uint8
	Src, Dest netip.AddrPort // of the first packet
	Target    netip.AddrPort // the source of the answers
	Peer      netip.AddrPort // the client as the target sees it
	Mark      uint32
}

// Translated lists the open connections whose destination this host translated.
func (Table) Translated() (out []Connection, err error) {
	for _, family := range rtnl.Families {
		err := eachFlow(uint8(family), 0, nil, func(msg []byte, c Connection) {
			if c.Dest != c.Target && !closed(msg) {
				out = append(out, c)
			}
		})
		if err != nil {
			return nil, err
		}
	}
	return out, nil
}

// Answered calls yield for each connection that has had a reply, also if it was closed a moment ago.
func (Table) Answered(yield func(Connection)) error {
	return dump(unix.AF_UNSPEC, 0, nil, func(msg []byte, c Connection) {
		if answered(msg) {
			yield(c)
		}
	})
}

// Flows returns the tracked connections to a destination.
func (Table) Flows(dst netip.AddrPort) (out []Connection, err error) {
	err = eachFlow(uint8(rtnl.FamilyOf(dst.Addr())), 0, nil, func(_ []byte, c Connection) {
		if c.Dest == dst {
			out = append(out, c)
		}
	})
	return out, err
}

// Delete deletes the flows of a protocol to a destination for which stale returns true,
// and returns how many there were. An unspecified address stands for all of its IP
// version, port 0 for all ports. stale gets the destination of the first packet and the
// source of the answers.
func (Table) Delete(proto uint8, to netip.AddrPort, stale func(dst, backend netip.AddrPort) bool) (int, error) {
	return changeTo(proto, to, byEnds(stale), deletion)
}

// DeleteFlows is Delete for a caller that needs the whole connection, and whether it has had a reply.
func (Table) DeleteFlows(proto uint8, to netip.AddrPort, stale func(c Connection, answered bool) bool) (int, error) {
	return changeTo(proto, to, func(msg []byte, c Connection) bool { return stale(c, answered(msg)) }, deletion)
}

// DeleteUnanswered is Delete for the flows that have had no reply.
func (Table) DeleteUnanswered(proto uint8, to netip.AddrPort,
	stale func(dst, backend netip.AddrPort) bool) (int, error) {
	return changeTo(proto, to, func(msg []byte, c Connection) bool {
		return !answered(msg) && stale(c.Dest, c.Target)
	}, deletion, unansweredFilter()...)
}

const seenReply = 1 << 1 // IPS_SEEN_REPLY

// unansweredFilter makes the kernel skip the flows that have had a reply. Before Linux 5.15 it returns them too.
func unansweredFilter() []*nl.RtAttr {
	const statusMask = 26 // CTA_STATUS_MASK
	return []*nl.RtAttr{nl.NewRtAttr(nl.CTA_STATUS, nl.BEUint32Attr(0)),
		nl.NewRtAttr(statusMask, nl.BEUint32Attr(seenReply))}
}

// answered reports whether a flow has had a reply.
func answered(msg []byte) bool {
	for typ, v := range rtnl.Attributes(msg[nfgenLen:]) {
		if typ == nl.CTA_STATUS && len(v) == 4 {
			return binary.BigEndian.Uint32(v)&seenReply != 0
		}
	}
	return true
}

// selector chooses flows.
type selector func(msg []byte, c Connection) bool

func byEnds(stale func(dst, backend netip.AddrPort) bool) selector {
	return func(_ []byte, c Connection) bool { return stale(c.Dest, c.Target) }
}

// EndTCP sets bits of the marks of the TCP flows that Delete would delete. It deletes those that have had no reply,
// or are closed, and all if bits is 0. promptAll makes the reachable clients of the open ones send a packet; it is
// never nil.
func (Table) EndTCP(to netip.AddrPort, bits uint32,
	stale func(client netip.Addr, dst, backend netip.AddrPort) bool,
) (n int, promptAll func(reachable func(client netip.Addr) bool) error, err error) {
	var open []Connection
	selected := func(msg []byte, c Connection) bool {
		ends := stale(c.Src.Addr(), c.Dest, c.Target)
		if ends && answered(msg) && !closed(msg) {
			open = append(open, c)
		}
		return ends
	}
	n, err = changeTo(unix.IPPROTO_TCP, to, selected, func(msg []byte) *nl.NetlinkRequest {
		if bits == 0 || !answered(msg) || closed(msg) {
			return deletion(msg)
		}
		req := flowRequest(msg, nl.IPCTNL_MSG_CT_NEW) // changes it, without NLM_F_CREATE
		for _, attr := range markAttrs(bits) {
			req.AddData(attr)
		}
		return req
	})
	return n, func(reachable func(netip.Addr) bool) (first error) {
		for _, c := range open {
			if reachable(c.Src.Addr()) {
				first = cmp.Or(first, prompt(c))
			}
		}
		return first
	}, err
}

// DeleteMarked deletes the flows that have these bits in their marks and for which stale returns true. It returns how
// many there were.
func (Table) DeleteMarked(bits uint32, stale func(dst, backend netip.AddrPort) bool) (int, error) {
	return change(unix.AF_UNSPEC, 0, markAttrs(bits), byEnds(stale), deletion)
}

// markAttrs name the marks that have these bits, or set them.
func markAttrs(bits uint32) []*nl.RtAttr {
	const mask = 21 // CTA_MARK_MASK
	v := binary.BigEndian.AppendUint32(nil, bits)
	return []*nl.RtAttr{nl.NewRtAttr(nl.CTA_MARK, v), nl.NewRtAttr(mask, v)}
}

// deletion returns the request to delete a flow.
func deletion(msg []byte) *nl.NetlinkRequest { return flowRequest(msg, nl.IPCTNL_MSG_CT_DELETE) }

// flowRequest returns a request about a dumped flow, which it names by the reply tuple. Since the dump, the client may
// have used its port for a connection to another backend. That one has the same original tuple, and often the same ID,
// which is a hash of that tuple and the entry's memory address (nf_ct_get_id).
func flowRequest(msg []byte, operation int) *nl.NetlinkRequest {
	req := conntrackRequest(msg[0], operation, unix.NLM_F_ACK)
	for typ, v := range rtnl.Attributes(msg[nfgenLen:]) {
		switch typ {
		case nl.CTA_TUPLE_REPLY:
			req.AddData(nl.NewRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_REPLY, v))
		case nl.CTA_ID, nl.CTA_ZONE:
			req.AddData(nl.NewRtAttr(int(typ), v))
		}
	}
	return req
}

// changeTo is change for the flows to a destination, which is as in Delete.
func changeTo(proto uint8, to netip.AddrPort, stale selector, request func(msg []byte) *nl.NetlinkRequest,
	filter ...*nl.RtAttr) (int, error) {
	selected := func(msg []byte, c Connection) bool {
		toAddr := to.Addr().IsUnspecified() || c.Dest.Addr() == to.Addr() // see flowFilter
		return toAddr && stale(msg, c)
	}
	return change(uint8(rtnl.FamilyOf(to.Addr())), proto, append(flowFilter(proto, to), filter...), selected, request)
}

// change sends a request for each flow that a filter and stale let pass, and returns how many
// were carried out.
func change(family, proto uint8, filter []*nl.RtAttr, stale selector,
	request func(msg []byte) *nl.NetlinkRequest) (n int, err error) {
	var found [][]byte
	err = eachFlow(family, proto, filter, func(msg []byte, c Connection) {
		if stale(msg, c) {
			found = append(found, msg)
		}
	})
	n, failed := send(found, request)
	return n, errors.Join(err, failed)
}

// send sends a request for each flow, and returns how many were carried out.
func send(found [][]byte, request func(msg []byte) *nl.NetlinkRequest) (n int, err error) {
	for _, msg := range found {
		_, rerr := request(msg).Execute(unix.NETLINK_NETFILTER, 0)
		if rerr != nil && !errors.Is(rerr, fs.ErrNotExist) {
			err = errors.Join(err, fmt.Errorf("change conntrack entry: %w", rerr))
			continue
		}
		n++
	}
	return n, err
}

// nfgenLen is the length of struct nfgenmsg, before the attributes.
const nfgenLen = 4

func conntrackRequest(family uint8, operation, flags int) *nl.NetlinkRequest {
	req := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_CTNETLINK<<8|operation, flags)
	req.AddData(&nl.Nfgenmsg{NfgenFamily: family, Version: nl.NFNETLINK_V0})
	return req
}

// eachFlow dumps the flows of an IP version and a protocol, or of all that have ports
// with proto 0. After an error some may be missing.
func eachFlow(family, proto uint8, filter []*nl.RtAttr, yield func(msg []byte, c Connection)) error {
	return dump(family, proto, filter, func(msg []byte, c Connection) {
		if c.Dest.Port() != 0 && c.Target.Port() != 0 {
			yield(msg, c)
		}
	})
}

// dump is eachFlow with the flows that have no ports.
func dump(family, proto uint8, filter []*nl.RtAttr, yield func(msg []byte, c Connection)) error {
	req := conntrackRequest(family, nl.IPCTNL_MSG_CT_GET, unix.NLM_F_DUMP)
	for _, attr := range filter {
		req.AddData(attr)
	}
	err := req.ExecuteIter(unix.NETLINK_NETFILTER, 0, func(msg []byte) bool {
		if len(msg) < nfgenLen {
			return true
		}
		var c Connection
		for typ, tuple := range rtnl.Attributes(msg[nfgenLen:]) {
			switch typ {
			case nl.CTA_TUPLE_ORIG:
				if c.Proto, c.Src, c.Dest = rtnl.ParseTuple(tuple); proto != 0 && c.Proto != proto {
					return true
				}
			case nl.CTA_TUPLE_REPLY:
				_, c.Target, c.Peer = rtnl.ParseTuple(tuple)
			case nl.CTA_MARK:
				c.Mark = binary.BigEndian.Uint32(tuple)
			}
		}
		if c.Dest.Addr().IsValid() && c.Target.Addr().IsValid() {
			yield(msg, c)
		}
		return true
	})
	if err != nil {
		return fmt.Errorf("list conntrack: %w", err)
	}
	return nil
}

// flowFilter makes the kernel return only the flows to a destination. To read 100 000
// flows takes a second, to skip them a few milliseconds. Before Linux 5.8 the kernel
// returns all.
//
// It leaves out an IPv6 address: up to Linux 6.18 at least, ctnetlink_filter_match_tuple inverts that comparison, and
// returns the flows to all other addresses.
func flowFilter(proto uint8, to netip.AddrPort) []*nl.RtAttr {
	const ctaFilter, origFlags = 25, 1                     // CTA_FILTER, CTA_FILTER_ORIG_FLAGS
	const byAddr, byProto, byPort = 1 << 1, 1 << 3, 1 << 5 // nf_internals.h: CTA_FILTER_F_…
	flags := uint32(byProto)
	tuple := nl.NewRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_ORIG, nil)
	if a := to.Addr(); a.Is4() && !a.IsUnspecified() {
		flags |= byAddr
		tuple.AddRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_IP, nil).AddRtAttr(nl.CTA_IP_V4_DST, a.AsSlice())
	}
	part := tuple.AddRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_PROTO, nil)
	part.AddRtAttr(nl.CTA_PROTO_NUM, []byte{proto})
	if to.Port() != 0 {
		flags |= byPort
		part.AddRtAttr(nl.CTA_PROTO_DST_PORT, binary.BigEndian.AppendUint16(nil, to.Port()))
	}
	filter := nl.NewRtAttr(unix.NLA_F_NESTED|ctaFilter, nil)
	filter.AddRtAttr(origFlags, binary.NativeEndian.AppendUint32(nil, flags))
	return []*nl.RtAttr{filter, tuple}
}

// States in which a flow is over and only remembered, by the attribute of its protocol
// (nf_conntrack_tcp.h, nf_conntrack_sctp.h).
var closedStates = map[uint16][]byte{
	nl.CTA_PROTOINFO_TCP:  {nl.TCP_CONNTRACK_LAST_ACK, nl.TCP_CONNTRACK_TIME_WAIT, nl.TCP_CONNTRACK_CLOSE},
	nl.CTA_PROTOINFO_SCTP: {1, 7}, // SCTP_CONNTRACK_CLOSED, SCTP_CONNTRACK_SHUTDOWN_ACK_SENT
}

// closed reports a TCP connection or an SCTP association that is closed.
func closed(msg []byte) bool {
	for typ, info := range rtnl.Attributes(msg[nfgenLen:]) {
		if typ != nl.CTA_PROTOINFO {
			continue
		}
		for proto, attrs := range rtnl.Attributes(info) {
			for attr, v := range rtnl.Attributes(attrs) {
				const state = 1 // CTA_PROTOINFO_TCP_STATE, CTA_PROTOINFO_SCTP_STATE
				if attr == state && len(v) == 1 {
					return bytes.Contains(closedStates[proto], v)
				}
			}
		}
	}
	return false
}
