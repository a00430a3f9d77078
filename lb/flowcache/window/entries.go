package window

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
)

// Flags of one direction of a TCP connection (nf_conntrack_tcp.h).
const (
	scaled         = 0x01 // its windows are shifted by a scale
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
	inBoth    uint8  // the flags that both directions have
	timeout   uint32 // seconds that are left
	offloaded bool
}

// entries reads and changes them by ctnetlink. Either direction names a connection.
type entries struct{ socket *nl.NetlinkSocket }

func openEntries() (entries, error) {
	socket, err := nl.Subscribe(unix.NETLINK_NETFILTER)
	if err != nil {
		return entries{}, fmt.Errorf("open conntrack: %w", err)
	}
	return entries{socket}, nil
}

func (es entries) close() { es.socket.Close() }

func (es entries) get(from, to netip.AddrPort) (e entry, tracked bool, _ error) {
	msgs, err := es.execute(nl.IPCTNL_MSG_CT_GET, from, to)
	if err != nil || len(msgs) == 0 {
		return entry{}, false, err
	}
	return parseEntry(msgs[0]), true, nil
}

// change sets the flags under a mask in both directions, and gives them the largest scale.
func (es entries) change(from, to netip.AddrPort, flags, mask uint8) error {
	info := nl.NewRtAttr(unix.NLA_F_NESTED|nl.CTA_PROTOINFO, nil)
	tcp := info.AddRtAttr(unix.NLA_F_NESTED|nl.CTA_PROTOINFO_TCP, nil)
	tcp.AddRtAttr(nl.CTA_PROTOINFO_TCP_FLAGS_ORIGINAL, []byte{flags, mask})
	tcp.AddRtAttr(nl.CTA_PROTOINFO_TCP_FLAGS_REPLY, []byte{flags, mask})
	tcp.AddRtAttr(nl.CTA_PROTOINFO_TCP_WSCALE_ORIGINAL, []byte{largestScale})
	tcp.AddRtAttr(nl.CTA_PROTOINFO_TCP_WSCALE_REPLY, []byte{largestScale})
	_, err := es.execute(nl.IPCTNL_MSG_CT_NEW, from, to, info) // creates none, without NLM_F_CREATE
	return err
}

// execute returns no message and no error if the connection is not tracked.
func (es entries) execute(operation int, from, to netip.AddrPort, more ...*nl.RtAttr) ([][]byte, error) {
	// A response claims to be one of several (NLM_F_MULTI), so only the acknowledgement ends it.
	req := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_CTNETLINK<<8|operation, unix.NLM_F_ACK)
	req.Sockets = map[int]*nl.SocketHandle{unix.NETLINK_NETFILTER: {Socket: es.socket}}
	req.AddData(&nl.Nfgenmsg{NfgenFamily: uint8(rtnl.FamilyOf(from.Addr())), Version: nl.NFNETLINK_V0})
	req.AddData(rtnl.TCPTuple(nl.CTA_TUPLE_ORIG, from, to))
	for _, attr := range more {
		req.AddData(attr)
	}
	msgs, err := req.Execute(unix.NETLINK_NETFILTER, 0)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("ask conntrack: %w", err)
	}
	return msgs, nil
}

func parseEntry(msg []byte) (e entry) {
	for typ, value := range rtnl.Attributes(msg[nfgenLen:]) {
		switch typ {
		case nl.CTA_TIMEOUT:
			e.timeout = binary.BigEndian.Uint32(value)
		case nl.CTA_STATUS:
			e.offloaded = binary.BigEndian.Uint32(value)&offloaded != 0
		case nl.CTA_PROTOINFO:
			for _, tcp := range rtnl.Attributes(value) {
				e.state, e.inBoth = parseTCP(tcp)
			}
		}
	}
	return e
}

func parseTCP(attrs []byte) (state, inBoth uint8) {
	inBoth = 0xff
	for typ, value := range rtnl.Attributes(attrs) {
		switch typ {
		case nl.CTA_PROTOINFO_TCP_STATE:
			state = value[0]
		case nl.CTA_PROTOINFO_TCP_FLAGS_ORIGINAL, nl.CTA_PROTOINFO_TCP_FLAGS_REPLY:
			inBoth &= value[0]
		}
	}
	return state, inBoth
}
