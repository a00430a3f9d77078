package dhcp

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"

	"github.com/insomniacslk/dhcp/dhcpv4/nclient4"
	"github.com/mdlayher/packet"
	"golang.org/x/net/bpf"
	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"
)

// requests lets unfragmented IPv4 UDP packets to port 67 or 68 through. The socket
// sees packets from the network header on.
var requests = []bpf.Instruction{
	bpf.LoadAbsolute{Off: 9, Size: 1},
	bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.IPPROTO_UDP, SkipTrue: 7},
	bpf.LoadAbsolute{Off: 6, Size: 2},
	bpf.JumpIf{Cond: bpf.JumpBitsSet, Val: 0x3fff, SkipTrue: 5},
	bpf.LoadMemShift{Off: 0},
	bpf.LoadIndirect{Off: 2, Size: 2},
	bpf.JumpIf{Cond: bpf.JumpEqual, Val: clientPort, SkipTrue: 1},
	bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: serverPort, SkipTrue: 1},
	bpf.RetConstant{Val: 0xffff},
	bpf.RetConstant{Val: 0},
}

// receiveBuffer has room for a second of requests when all machines boot at once.
const receiveBuffer = 2 << 20

// socket receives and sends the packets of one interface. The kernel adds the
// Ethernet headers, and package nclient4 those of IP and UDP. That package sends
// to the broadcast address only: a socket is the connection below it and adds
// the hardware addresses.
type socket struct {
	*packet.Conn
	index    int                  // of the interface
	sender   net.HardwareAddr     // of the packet that was read last
	receiver netip.Addr           // of that packet
	replies  func(payload []byte) // gets the messages to clients; nil: nothing does
}

// openSocket binds to an interface by its index: one of the same name that appears
// later is another one.
func openSocket(index int) (*socket, error) {
	filter, err := bpf.Assemble(requests)
	if err != nil {
		return nil, fmt.Errorf("assemble socket filter: %w", err)
	}
	c, err := packet.Listen(&net.Interface{Index: index}, packet.Datagram, unix.ETH_P_IP,
		&packet.Config{Filter: filter})
	if err != nil {
		return nil, fmt.Errorf("open packet socket on interface %d: %w", index, err)
	}
	if raw, err := c.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // without the right to do so, the usual size has to do
			_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, receiveBuffer)
		})
	}
	return &socket{Conn: c, index: index}, nil
}

// ReadFrom implements net.PacketConn. One reader at a time.
func (s *socket) ReadFrom(b []byte) (int, net.Addr, error) {
	n, from, err := s.Conn.ReadFrom(b)
	if err != nil || n < ipv4.HeaderLen {
		return n, from, err
	}
	s.sender, s.receiver = from.(*packet.Addr).HardwareAddr, netip.AddrFrom4([4]byte(b[16:20]))
	const udpHeader = 8
	if udp := b[min(n, int(b[0]&0xf)*4):n]; s.replies != nil && len(udp) > udpHeader &&
		binary.BigEndian.Uint16(udp[2:]) == clientPort {
		s.replies(udp[udpHeader:]) // the connection above skips it
	}
	return n, from, nil
}

// reply sends a message to a hardware address; nil: to all. It is safe for
// concurrent use.
func (s *socket) reply(msg []byte, server netip.Addr, to destination) error {
	from := &net.UDPAddr{IP: server.AsSlice(), Port: serverPort}
	_, err := nclient4.NewBroadcastUDPConn(unicast{s.Conn, to.mac}, from).WriteTo(msg, net.UDPAddrFromAddrPort(to.addr))
	return err
}

// unicast replaces the broadcast address by another one.
type unicast struct {
	*packet.Conn
	to net.HardwareAddr
}

// WriteTo implements net.PacketConn.
func (u unicast) WriteTo(b []byte, to net.Addr) (int, error) {
	if u.to != nil {
		to = &packet.Addr{HardwareAddr: u.to}
	}
	return u.Conn.WriteTo(b, to)
}

// openSink takes UDP port 67 on the interface and throws away all that
// arrives. Without it the kernel would answer the unicast requests of
// renewing clients with an ICMP "port unreachable" besides our reply. It leaves the port to the
// servers of other bridges, which libvirt and Incus start on all addresses.
func openSink(index int) (net.PacketConn, error) {
	lc := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) (err error) {
		cerr := c.Control(func(fd uintptr) {
			err = errors.Join(unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_BINDTOIFINDEX, index),
				unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEADDR, 1))
		})
		return errors.Join(cerr, err)
	}}
	c, err := lc.ListenPacket(context.Background(), "udp4", fmt.Sprintf(":%d", serverPort))
	if err != nil {
		return nil, fmt.Errorf("take UDP port %d on interface %d: %w", serverPort, index, err)
	}
	nothing, err := bpf.Assemble([]bpf.Instruction{bpf.RetConstant{Val: 0}})
	return c, errors.Join(err, ipv4.NewPacketConn(c).SetBPF(nothing))
}
