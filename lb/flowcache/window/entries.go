package window

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"os"
	"syscall"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
)

// Flags of one direction of a TCP connection (nf_conntrack_tcp.h).
const (
	scaled         = 0x01 // its windows are shifted by a scale
	closedFirst    = 0x04 // it has sent the first FIN
	unacknowledged = 0x10 // the connection gets the short timeout nf_conntrack_tcp_timeout_unacknowledged
	highestAckSet  = 0x20 // a reset is compared with the highest acknowledgement
)

const (
	largestScale = 14      // RFC 7323 section 2.3
	offloaded    = 1 << 14 // IPS_OFFLOAD
	nfgenLen     = 4       // of struct nfgenmsg, before the attributes
)

// entry is a tracked TCP connection.
type entry struct {
	state     uint8
	ofClient  uint8  // the flags of the original direction
	inBoth    uint8  // those that both directions have
	timeout   uint32 // seconds that are left
	offloaded bool
	client    netip.AddrPort // the source of its first packet
}

// entries reads and changes them by ctnetlink. Either direction names a connection.
//
// The kernel handles a request before the call that sends it returns. So there is nothing to wait for, and a change
// needs no acknowledgement. The netlink library would make three times as many system calls.
type entries struct {
	socket int
	buffer []byte
}

func openEntries() (entries, error) {
	socket, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, unix.NETLINK_NETFILTER)
	if err != nil {
		return entries{}, fmt.Errorf("open conntrack: %w", err)
	}
	return entries{socket: socket, buffer: make([]byte, os.Getpagesize())}, nil
}

func (es entries) close() { _ = unix.Close(es.socket) }

// get reads an entry, and then sends some changes. It also returns the errors of earlier changes.
func (es entries) get(from, to netip.AddrPort, changes ...byte) (e entry, tracked bool, _ error) {
	query := request(nl.IPCTNL_MSG_CT_GET, from, to)
	if err := es.send(append(query.Serialize(), changes...)); err != nil {
		return entry{}, false, err
	}
	for {
		n, err := unix.Read(es.socket, es.buffer)
		if err != nil {
			return entry{}, false, fmt.Errorf("read from conntrack: %w", err)
		}
		msgs, err := syscall.ParseNetlinkMessage(es.buffer[:n])
		if err != nil {
			return entry{}, false, fmt.Errorf("parse conntrack's response: %w", err)
		}
		for _, m := range msgs {
			var failure unix.Errno
			if m.Header.Type == unix.NLMSG_ERROR {
				failure = unix.Errno(-int32(binary.NativeEndian.Uint32(m.Data)))
			}
			switch {
			case failure != 0 && failure != unix.ENOENT:
				return entry{}, false, fmt.Errorf("ask conntrack: %w", failure)
			case m.Header.Seq != query.Seq: // of an earlier request
			case failure == unix.ENOENT:
				return entry{}, false, nil
			default:
				return parseEntry(m.Data), true, nil
			}
		}
	}
}

func (es entries) send(requests []byte) error {
	if _, err := unix.Write(es.socket, requests); err != nil {
		return fmt.Errorf("write to conntrack: %w", err)
	}
	return nil
}

// change returns the request that sets the flags under a mask in both directions, and gives them the largest scale.
func change(from, to netip.AddrPort, flags, mask uint8) []byte {
	info := nl.NewRtAttr(unix.NLA_F_NESTED|nl.CTA_PROTOINFO, nil)
	tcp := info.AddRtAttr(unix.NLA_F_NESTED|nl.CTA_PROTOINFO_TCP, nil)
	tcp.AddRtAttr(nl.CTA_PROTOINFO_TCP_FLAGS_ORIGINAL, []byte{flags, mask})
	tcp.AddRtAttr(nl.CTA_PROTOINFO_TCP_FLAGS_REPLY, []byte{flags, mask})
	tcp.AddRtAttr(nl.CTA_PROTOINFO_TCP_WSCALE_ORIGINAL, []byte{largestScale})
	tcp.AddRtAttr(nl.CTA_PROTOINFO_TCP_WSCALE_REPLY, []byte{largestScale})
	req := request(nl.IPCTNL_MSG_CT_NEW, from, to) // creates none, without NLM_F_CREATE
	req.AddData(info)
	return req.Serialize()
}

func request(operation int, from, to netip.AddrPort) *nl.NetlinkRequest {
	req := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_CTNETLINK<<8|operation, 0)
	req.AddData(&nl.Nfgenmsg{NfgenFamily: uint8(rtnl.FamilyOf(from.Addr())), Version: nl.NFNETLINK_V0})
	req.AddData(rtnl.TCPTuple(nl.CTA_TUPLE_ORIG, from, to))
	return req
}

func parseEntry(msg []byte) (e entry) {
	for typ, value := range rtnl.Attributes(msg[nfgenLen:]) {
		switch typ {
		case nl.CTA_TUPLE_ORIG:
			_, e.client, _ = rtnl.ParseTuple(value)
		case nl.CTA_TIMEOUT:
			e.timeout = binary.BigEndian.Uint32(value)
		case nl.CTA_STATUS:
			e.offloaded = binary.BigEndian.Uint32(value)&offloaded != 0
		case nl.CTA_PROTOINFO:
			for _, tcp := range rtnl.Attributes(value) {
				e.parseTCP(tcp)
			}
		}
	}
	return e
}

func (e *entry) parseTCP(attrs []byte) {
	var ofServer uint8
	for typ, value := range rtnl.Attributes(attrs) {
		switch typ {
		case nl.CTA_PROTOINFO_TCP_STATE:
			e.state = value[0]
		case nl.CTA_PROTOINFO_TCP_FLAGS_ORIGINAL:
			e.ofClient = value[0]
		case nl.CTA_PROTOINFO_TCP_FLAGS_REPLY:
			ofServer = value[0]
		}
	}
	e.inBoth = e.ofClient & ofServer
}

// carriesData reports whether the connection is established or half-closed.
func (e *entry) carriesData() bool {
	return e.state == nl.TCP_CONNTRACK_ESTABLISHED || e.state == nl.TCP_CONNTRACK_CLOSE_WAIT
}
