package scenario

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/netns"
	"nodenet/test/harness/needs"
)

// FillConntrack keeps a node's conntrack table full. The limit belongs to the machine and stays as it is: each network
// namespace has its own count. The entries are assured, or the kernel would evict them for new connections.
func (s *Scenario) FillConntrack(node int) (repair func()) {
	s.t.Helper()
	n := s.Lab.Node(node)
	limit, err := strconv.Atoi(strings.TrimSpace(s.Run(n.Name, "cat /proc/sys/net/netfilter/nf_conntrack_max")))
	s.must(err)
	if limit == 0 || limit > 1<<19 {
		needs.Kernel(s.t, "a connection table of at most 524288 entries")
	}
	f := &filler{last: netip.MustParseAddr("127.1.0.0")}
	s.must(netns.In(n.Netns, func() (err error) {
		f.fd, err = unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_NETFILTER)
		return err
	}))
	s.t.Cleanup(func() { s.must(unix.Close(f.fd)) })
	s.must(f.fill())
	stop := s.cycle(100*time.Millisecond, f.fill) // other entries expire
	return func() {
		stop()
		s.must(netns.In(n.Netns, func() error { return netlink.ConntrackTableFlush(netlink.ConntrackTable) }))
	}
}

// filler adds UDP flows through a ctnetlink socket.
type filler struct {
	fd   int
	last netip.Addr // the destination of the last flow
}

// fill adds flows until the kernel refuses one.
func (f *filler) fill() error {
	for size := 1; ; size = min(2*size, 64) {
		var batch []byte
		for range size {
			f.last = f.last.Next()
			batch = append(batch, assuredFlow(f.last)...)
		}
		if _, err := unix.Write(f.fd, batch); err != nil {
			return fmt.Errorf("send conntrack entries: %w", err)
		}
		switch err := f.refusal(); {
		case errors.Is(err, unix.ENOMEM):
			return nil
		case err != nil:
			return fmt.Errorf("add a conntrack entry: %w", err)
		}
	}
}

// refusal reads all replies, and returns the last one's error. Only requests that fail get a reply.
func (f *filler) refusal() (last error) {
	reply := make([]byte, 512)
	for {
		_, _, err := unix.Recvfrom(f.fd, reply, unix.MSG_DONTWAIT)
		if errors.Is(err, unix.EAGAIN) {
			return last
		} else if err != nil {
			return err
		}
		last = unix.Errno(-int32(binary.NativeEndian.Uint32(reply[unix.NLMSG_HDRLEN:])))
	}
}

// assuredFlow returns the request for an entry that lasts ten minutes.
func assuredFlow(to netip.Addr) []byte {
	const ( // enum ip_conntrack_status
		seenReply = 1 << 1
		assured   = 1 << 2
		confirmed = 1 << 3
	)
	from := netip.MustParseAddr("127.0.0.1")
	request := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_CTNETLINK<<8|nl.IPCTNL_MSG_CT_NEW, unix.NLM_F_CREATE)
	request.AddData(&nl.Nfgenmsg{NfgenFamily: unix.AF_INET})
	request.AddData(udpTuple(nl.CTA_TUPLE_ORIG, from, to))
	request.AddData(udpTuple(nl.CTA_TUPLE_REPLY, to, from))
	request.AddData(nl.NewRtAttr(nl.CTA_TIMEOUT, nl.BEUint32Attr(600)))
	request.AddData(nl.NewRtAttr(nl.CTA_STATUS, nl.BEUint32Attr(seenReply|assured|confirmed)))
	return request.Serialize()
}

func udpTuple(direction int, from, to netip.Addr) *nl.RtAttr {
	const discard = 9
	tuple := nl.NewRtAttr(unix.NLA_F_NESTED|direction, nil)
	addrs := tuple.AddRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_IP, nil)
	addrs.AddRtAttr(nl.CTA_IP_V4_SRC, from.AsSlice())
	addrs.AddRtAttr(nl.CTA_IP_V4_DST, to.AsSlice())
	ports := tuple.AddRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_PROTO, nil)
	ports.AddRtAttr(nl.CTA_PROTO_NUM, []byte{unix.IPPROTO_UDP})
	ports.AddRtAttr(nl.CTA_PROTO_SRC_PORT, nl.BEUint16Attr(discard))
	ports.AddRtAttr(nl.CTA_PROTO_DST_PORT, nl.BEUint16Attr(discard))
	return tuple
}
