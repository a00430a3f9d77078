package neighbor

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/mdlayher/packet"
	"golang.org/x/net/bpf"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"
)

// Filters of the packet sockets, which see packets from the network header on.
var (
	// A promiscuous interface also receives what was sent to other hosts.
	notOtherHost = []bpf.Instruction{
		bpf.LoadExtension{Num: bpf.ExtType},
		bpf.JumpIf{Cond: bpf.JumpLessThan, Val: unix.PACKET_OTHERHOST, SkipTrue: 1},
		bpf.RetConstant{Val: 0},
	}
	arpFilter     = []bpf.Instruction{bpf.RetConstant{Val: 0xffff}}
	arpWithSender = []bpf.Instruction{
		bpf.LoadAbsolute{Off: 14, Size: 4},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: 0, SkipTrue: 1},
		bpf.RetConstant{Val: 0xffff},
		bpf.RetConstant{Val: 0},
	}
	// Solicitations and advertisements that were sent on this link (hop limit 255).
	ndFilter = []bpf.Instruction{
		bpf.LoadAbsolute{Off: 6, Size: 1},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.IPPROTO_ICMPV6, SkipTrue: 7},
		bpf.LoadAbsolute{Off: 7, Size: 1},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: 255, SkipTrue: 5},
		bpf.LoadAbsolute{Off: ipv6.HeaderLen, Size: 1},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: uint32(ipv6.ICMPTypeRouterSolicitation), SkipTrue: 2},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: uint32(ipv6.ICMPTypeNeighborSolicitation), SkipTrue: 1},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: uint32(ipv6.ICMPTypeNeighborAdvertisement), SkipTrue: 1},
		bpf.RetConstant{Val: 0xffff},
		bpf.RetConstant{Val: 0},
	}
)

// Socket sends frames of one Ethernet type on one interface.
type Socket interface {
	Send(Frame) error
	// Close takes tens of milliseconds, because the kernel waits for other processors.
	Close()
}

// Listener opens a Socket for unix.ETH_P_ARP or unix.ETH_P_IPV6. It calls receive with each frame of another host, or
// with the error after which there are no more.
type Listener func(l Link, proto uint16, receive func(Frame, error)) (Socket, error)

// Listen is the Listener of the calling thread's network namespace. It takes the link by its index: one of the same
// name that appears later is another one.
func Listen(l Link, proto uint16, receive func(Frame, error)) (Socket, error) {
	if proto == unix.ETH_P_IPV6 {
		return listen(l, proto, ndFilter, receive)
	}
	return listen(l, proto, arpFilter, receive)
}

// ListenForResponses is Listen without the conflict probes of other hosts, which could crowd out the responses.
func ListenForResponses(l Link, proto uint16, receive func(Frame, error)) (Socket, error) {
	if proto == unix.ETH_P_IPV6 {
		return listen(l, proto, ndFilter, receive)
	}
	return listen(l, proto, arpWithSender, receive)
}

func listen(l Link, proto uint16, filter []bpf.Instruction, receive func(Frame, error)) (Socket, error) {
	c, err := openPacketSocket(l.Index, int(proto), filter)
	if err != nil {
		return nil, err
	}
	go read(c, proto, receive)
	return socket{c}, nil
}

// ProtoOf returns the Ethernet type of the frames about an address.
func ProtoOf(a netip.Addr) uint16 {
	if a.Is4() {
		return unix.ETH_P_ARP
	}
	return unix.ETH_P_IPV6
}

type socket struct{ c *packet.Conn }

func (s socket) Send(f Frame) error {
	_, err := s.c.WriteTo(f.Payload, &packet.Addr{HardwareAddr: f.To[:]})
	return err
}

func (s socket) Close() { _ = s.c.Close() }

// openPacketSocket receives and sends packets of one Ethernet type on one
// interface, without Ethernet headers.
func openPacketSocket(index, proto int, filter []bpf.Instruction) (*packet.Conn, error) {
	raw, err := bpf.Assemble(slices.Concat(notOtherHost, filter))
	if err != nil {
		return nil, fmt.Errorf("assemble socket filter: %w", err)
	}
	c, err := packet.Listen(&net.Interface{Index: index}, packet.Datagram, proto, &packet.Config{Filter: raw})
	if err != nil {
		return nil, fmt.Errorf("open packet socket on interface %d: %w", index, err)
	}
	return c, nil
}

func read(s *packet.Conn, proto uint16, receive func(Frame, error)) {
	b := make([]byte, 2048)
	for {
		n, from, err := s.ReadFrom(b)
		if errors.Is(err, unix.ENETDOWN) {
			continue // reported once, when the interface goes down; it may come up again
		}
		if err != nil {
			receive(Frame{}, err)
			return
		}
		if mac := from.(*packet.Addr).HardwareAddr; len(mac) == 6 {
			receive(Frame{Proto: proto, From: MAC(mac), Payload: b[:n]}, nil)
		}
	}
}
