package gray

import (
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/mdlayher/ethernet"
	"golang.org/x/net/bpf"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/netns"
)

// routerPort is the switch's port for the router. Those of the nodes have their names.
const routerPort = "rtr"

// tap records the ARP and neighbour discovery packets at all ports of the switch. Unlike the observer it sends
// nothing, so it uses up no rate limit and repairs no cache.
type tap struct {
	*cluster
	fd     int
	ports  map[int]string    // by interface index
	nodes  map[string]string // names by MAC
	frames []tapped
}

// tapped is a frame at one port.
type tapped struct {
	ethernet.Frame
	at        time.Time // from the kernel, so a late reader makes no burst
	port      string
	delivered bool // the switch sent it; otherwise it received it
}

// onlyNeighbourPackets passes ARP, router advertisements, and neighbour solicitations and advertisements. It leaves out
// the kernel's redirects, which forwarded packets cause, and its router solicitations, which go on because the lab's
// router advertises nothing.
var onlyNeighbourPackets = []bpf.Instruction{
	bpf.LoadAbsolute{Off: 12, Size: 2},
	bpf.JumpIf{Val: unix.ETH_P_ARP, SkipTrue: 6},
	bpf.JumpIf{Val: unix.ETH_P_IPV6, SkipFalse: 6},
	bpf.LoadAbsolute{Off: 14 + 6, Size: 1},
	bpf.JumpIf{Val: unix.IPPROTO_ICMPV6, SkipFalse: 4},
	bpf.LoadAbsolute{Off: 14 + ipv6.HeaderLen, Size: 1},
	bpf.JumpIf{Cond: bpf.JumpGreaterOrEqual, Val: uint32(ipv6.ICMPTypeRouterAdvertisement), SkipFalse: 2},
	bpf.JumpIf{Cond: bpf.JumpGreaterThan, Val: uint32(ipv6.ICMPTypeNeighborAdvertisement), SkipTrue: 1},
	bpf.RetConstant{Val: 1500},
	bpf.RetConstant{},
}

// tapSwitch begins to record. The socket's buffer keeps the frames until the test asks for them.
func (c *cluster) tapSwitch() *tap {
	t := &tap{cluster: c, ports: map[int]string{}, nodes: c.nodesByMAC()}
	c.must(netns.In("/run/netns/"+c.lan(), func() (err error) {
		t.fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
		return err
	}))
	c.T().Cleanup(func() { c.must(unix.Close(t.fd)) })

	program, err := bpf.Assemble(onlyNeighbourPackets)
	c.must(err)
	var filter []unix.SockFilter
	for _, i := range program {
		filter = append(filter, unix.SockFilter{Code: i.Op, Jt: i.Jt, Jf: i.Jf, K: i.K})
	}
	attached := &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	c.must(unix.SetsockoptSockFprog(t.fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, attached))
	c.must(unix.SetsockoptInt(t.fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 128<<20))
	c.must(unix.SetsockoptInt(t.fd, unix.SOL_SOCKET, unix.SO_TIMESTAMPNS_NEW, 1))
	all := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ALL))
	c.must(unix.Bind(t.fd, &unix.SockaddrLinklayer{Protocol: all}))
	return t
}

// since returns the frames from a time on.
func (t *tap) since(begin time.Time) []tapped {
	t.read()
	return slices.DeleteFunc(slices.Clone(t.frames), func(f tapped) bool { return f.at.Before(begin) })
}

// read empties the socket's buffer.
func (t *tap) read() {
	buf := make([]byte, 1500)
	control := make([]byte, 64)
	for {
		n, controlLen, _, from, err := unix.Recvmsg(t.fd, buf, control, 0)
		if errors.Is(err, unix.EAGAIN) {
			break
		}
		t.must(err)
		_, stamp, _, err := unix.ParseOneSocketControlMessage(control[:controlLen])
		t.must(err)
		link := from.(*unix.SockaddrLinklayer)
		f := tapped{
			at:        time.Unix(int64(binary.NativeEndian.Uint64(stamp)), int64(binary.NativeEndian.Uint64(stamp[8:]))),
			port:      t.portName(link.Ifindex),
			delivered: link.Pkttype == unix.PACKET_OUTGOING,
		}
		t.must(f.UnmarshalBinary(buf[:n]))
		t.frames = append(t.frames, f)
	}
	stats, err := unix.GetsockoptTpacketStats(t.fd, unix.SOL_PACKET, unix.PACKET_STATISTICS)
	t.must(err)
	if stats.Drops > 0 {
		t.T().Fatalf("the tap has dropped %d frames", stats.Drops)
	}
}

func (t *tap) portName(index int) string {
	if t.ports[index] == "" {
		t.must(netns.In("/run/netns/"+t.lan(), func() error {
			port, err := net.InterfaceByIndex(index)
			if err == nil {
				t.ports[index] = port.Name
			}
			return err
		}))
	}
	return t.ports[index]
}

// claim is a frame by which a node tells a host that it has an address.
type claim struct {
	at   time.Time
	node string
}

// claims returns for each address the claims that reached a port, without those that repeat the one before.
func (t *tap) claims(port string, begin time.Time) map[netip.Addr][]claim {
	claims := map[netip.Addr][]claim{}
	for _, f := range t.since(begin) {
		node := t.nodes[f.Source.String()]
		if f.port != port || !f.delivered || node == "" {
			continue
		}
		addr := claimed(f.Frame)
		if n := len(claims[addr]); n == 0 || claims[addr][n-1].node != node {
			claims[addr] = append(claims[addr], claim{at: f.at, node: node})
		}
	}
	return claims
}

// holders returns the node that last claimed each address at a port.
func (t *tap) holders(port string) map[netip.Addr]string {
	holders := map[netip.Addr]string{}
	for addr, claims := range t.claims(port, time.Time{}) {
		holders[addr] = claims[len(claims)-1].node
	}
	return holders
}
