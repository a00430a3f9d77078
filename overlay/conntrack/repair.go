package conntrack

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
)

// Flags of one direction of a TCP flow (nf_conntrack_tcp.h).
const (
	beLiberal      = 0x08 // segments outside the window are valid
	unacknowledged = 0x10 // the flow gets the short timeout nf_conntrack_tcp_timeout_unacknowledged
	highestAckSet  = 0x20 // a reset is compared with the highest acknowledgement

	// outdated are the flags that stay set once the kernel has missed segments.
	outdated = unacknowledged | highestAckSet
)

// Repair makes the kernel keep TCP flows of which it has missed segments, and accept their resets. The kernel's
// flowtable does much the same (flow_offload_fixup_tcp). A flow is named by the source and destination of either
// direction; one that is not tracked is skipped. reset are those whose last segment was a reset, and revived those
// that have gone on after one.
func (Table) Repair(open, reset, revived [][2]netip.AddrPort) error {
	r, err := newRepairer()
	if r == nil {
		return err
	}
	defer r.socket.Close()
	for known, flows := range [...][][2]netip.AddrPort{isOpen: open, wasReset: reset, isRevived: revived} {
		for _, ends := range flows {
			msg, err := r.get(ends[0], ends[1])
			if msg != nil {
				err = r.repair(msg, fate(known))
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// fate is what the caller knows of a flow.
type fate int

const (
	isOpen fate = iota
	wasReset
	isRevived
)

// RepairAll is Repair for the flows that have an end in one of the ranges.
func (Table) RepairAll(ranges []netip.Prefix) error {
	r, err := newRepairer()
	if r == nil {
		return err
	}
	defer r.socket.Close()
	var found [][]byte
	err = eachFlow(unix.AF_UNSPEC, unix.IPPROTO_TCP, nil, func(msg []byte, c Connection) {
		within := func(p netip.Prefix) bool { return p.Contains(c.Src.Addr()) || p.Contains(c.Target.Addr()) }
		if !closed(msg) && slices.ContainsFunc(ranges, within) {
			found = append(found, msg)
		}
	})
	for _, msg := range found {
		if err := r.repair(msg, isOpen); err != nil {
			return err
		}
	}
	return err
}

// repairer sends its requests by one socket.
type repairer struct {
	socket *nl.NetlinkSocket
	// The host's timeouts, in seconds.
	established, closeWait, unacknowledged, afterReset uint32
}

// newRepairer returns nil without an error if the kernel tracks nothing.
func newRepairer() (*repairer, error) {
	r := new(repairer)
	for name, to := range map[string]*uint32{"established": &r.established, "close_wait": &r.closeWait,
		"unacknowledged": &r.unacknowledged, "close": &r.afterReset} {
		text, err := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_" + name)
		if errors.Is(err, fs.ErrNotExist) {
			return nil, nil
		}
		seconds, parseErr := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 32)
		if err := errors.Join(err, parseErr); err != nil {
			return nil, fmt.Errorf("read conntrack's timeouts: %w", err)
		}
		*to = uint32(seconds)
	}
	var err error
	if r.socket, err = nl.Subscribe(unix.NETLINK_NETFILTER); err != nil {
		return nil, fmt.Errorf("open conntrack: %w", err)
	}
	return r, nil
}

// execute returns no message and no error if the flow has gone.
func (r *repairer) execute(req *nl.NetlinkRequest) ([]byte, error) {
	req.Sockets = map[int]*nl.SocketHandle{unix.NETLINK_NETFILTER: {Socket: r.socket}}
	msgs, err := req.Execute(unix.NETLINK_NETFILTER, 0)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("repair conntrack entry: %w", err)
	}
	if len(msgs) == 0 {
		return nil, nil
	}
	return msgs[0], nil
}

func (r *repairer) get(src, dst netip.AddrPort) ([]byte, error) {
	// The response claims to be one of several (NLM_F_MULTI), so only the acknowledgement ends it.
	req := conntrackRequest(uint8(rtnl.FamilyOf(src.Addr())), nl.IPCTNL_MSG_CT_GET, unix.NLM_F_ACK)
	req.AddData(tcpTuple(nl.CTA_TUPLE_ORIG, src, dst))
	return r.execute(req)
}

func (r *repairer) repair(msg []byte, known fate) error {
	f := parseTCP(msg)
	reopen := known == isRevived && f.state == nl.TCP_CONNTRACK_CLOSE
	if !reopen && (f.flags&outdated == 0 || closed(msg) || !answered(msg)) {
		return nil
	}
	req := flowRequest(msg, nl.IPCTNL_MSG_CT_NEW)
	info := nl.NewRtAttr(unix.NLA_F_NESTED|nl.CTA_PROTOINFO, nil)
	tcp := info.AddRtAttr(unix.NLA_F_NESTED|nl.CTA_PROTOINFO_TCP, nil)
	for _, direction := range []int{nl.CTA_PROTOINFO_TCP_FLAGS_ORIGINAL, nl.CTA_PROTOINFO_TCP_FLAGS_REPLY} {
		tcp.AddRtAttr(direction, []byte{beLiberal, beLiberal | outdated}) // value and mask
	}

	// A reset that does not match the kernel's outdated sequence number only shortens the timeout.
	justReset := f.timeout <= r.afterReset && r.afterReset < r.unacknowledged/2
	timeout := map[uint8]uint32{nl.TCP_CONNTRACK_ESTABLISHED: r.established, nl.TCP_CONNTRACK_CLOSE_WAIT: r.closeWait}
	switch {
	case reopen:
		tcp.AddRtAttr(nl.CTA_PROTOINFO_TCP_STATE, []byte{nl.TCP_CONNTRACK_ESTABLISHED})
		req.AddData(nl.NewRtAttr(nl.CTA_TIMEOUT, nl.BEUint32Attr(r.established)))
	case known == wasReset && justReset:
		tcp.AddRtAttr(nl.CTA_PROTOINFO_TCP_STATE, []byte{nl.TCP_CONNTRACK_CLOSE})
	case known != wasReset && !justReset && f.flags&unacknowledged != 0 && timeout[f.state] > r.unacknowledged:
		req.AddData(nl.NewRtAttr(nl.CTA_TIMEOUT, nl.BEUint32Attr(timeout[f.state])))
	}
	req.AddData(info)
	_, err := r.execute(req)
	return err
}

// tcpFlow is the state of a tracked TCP connection.
type tcpFlow struct {
	state   uint8
	flags   uint8  // of both directions
	timeout uint32 // seconds that are left
}

// parseTCP returns no state and no flags for a flow that is in a flowtable.
func parseTCP(msg []byte) (f tcpFlow) {
	for typ, v := range rtnl.Attributes(msg[nfgenLen:]) {
		if typ == nl.CTA_TIMEOUT && len(v) == 4 {
			f.timeout = binary.BigEndian.Uint32(v)
		}
		if typ != nl.CTA_PROTOINFO {
			continue
		}
		for _, tcp := range rtnl.Attributes(v) {
			for attr, v := range rtnl.Attributes(tcp) {
				switch {
				case len(v) == 0:
				case attr == nl.CTA_PROTOINFO_TCP_STATE:
					f.state = v[0]
				case attr == nl.CTA_PROTOINFO_TCP_FLAGS_ORIGINAL, attr == nl.CTA_PROTOINFO_TCP_FLAGS_REPLY:
					f.flags |= v[0]
				}
			}
		}
	}
	return f
}

func tcpTuple(direction int, from, to netip.AddrPort) *nl.RtAttr {
	tuple := nl.NewRtAttr(unix.NLA_F_NESTED|direction, nil)
	addrs := tuple.AddRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_IP, nil)
	source, destination := nl.CTA_IP_V4_SRC, nl.CTA_IP_V4_DST
	if from.Addr().Is6() {
		source, destination = nl.CTA_IP_V6_SRC, nl.CTA_IP_V6_DST
	}
	addrs.AddRtAttr(source, from.Addr().AsSlice())
	addrs.AddRtAttr(destination, to.Addr().AsSlice())
	ports := tuple.AddRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_PROTO, nil)
	ports.AddRtAttr(nl.CTA_PROTO_NUM, []byte{unix.IPPROTO_TCP})
	ports.AddRtAttr(nl.CTA_PROTO_SRC_PORT, nl.BEUint16Attr(from.Port()))
	ports.AddRtAttr(nl.CTA_PROTO_DST_PORT, nl.BEUint16Attr(to.Port()))
	return tuple
}
