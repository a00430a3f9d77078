package mesh

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"golang.org/x/net/bpf"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"

	"nodenet/internal/base/rtnl"
	"nodenet/internal/base/supervise"
)

// datagram is a UDP packet on WireGuard's port.
type datagram struct {
	local  netip.AddrPort // an invalid address: that of the route
	remote netip.AddrPort
	ttl    int // 0: enough
	data   []byte
}

// wire carries packets between the mesh and the kernel.
type wire interface {
	// send sends a datagram as if WireGuard did.
	send(datagram)
	// inject hands WireGuard a relayed packet, from the loopback address of its peer.
	inject(from netip.Addr, port uint16, packet []byte)
	// proxyPort is the port of those addresses.
	proxyPort() uint16
	// kick makes WireGuard begin a handshake with the peer that has a tunnel address.
	kick(netip.Addr)
	close()
}

// receiver takes what a wire receives. It must not keep the bytes.
type receiver interface {
	received(datagram)
	// outgoing takes a packet that a local port has sent to a peer's loopback address.
	outgoing(to netip.Addr, port uint16, packet []byte)
}

// sockets is the wire of the host. A router maps each port by itself, so probes must use WireGuard's. Raw sockets
// can do that without taking it from WireGuard, as in NetBird.
type sockets struct {
	raw4  *ipv4.PacketConn
	raw6  *ipv6.PacketConn // nil: the host has no IPv6
	proxy *ipv4.PacketConn
	wg    sync.WaitGroup
	ttl   sync.Mutex // of raw4, which has one for all packets
}

const (
	udpHeader = 8
	// fullTTL differs from WireGuard's, or the receiver's kernel might merge a probe into a train of its packets (GRO).
	fullTTL      = 60
	proxyBuffer  = 4 << 20
	writeTimeout = 100 * time.Millisecond
)

// onlyMessages lets a raw socket see our messages alone. With IPv4 the filter sees the IP header too.
func onlyMessages(ipv4 bool) []bpf.RawInstruction {
	skip := bpf.Instruction(bpf.LoadConstant{Dst: bpf.RegX})
	if ipv4 {
		skip = bpf.LoadMemShift{}
	}
	filter, err := bpf.Assemble([]bpf.Instruction{skip, bpf.LoadIndirect{Off: udpHeader, Size: 4},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: binary.BigEndian.Uint32(magic[:]), SkipFalse: 1},
		bpf.RetConstant{Val: 1 << 16}, bpf.RetConstant{}})
	if err != nil {
		panic(err) // the program is constant
	}
	return filter
}

func openSockets(r receiver, part *supervise.Part) (wire, error) {
	s := &sockets{}
	if err := errors.Join(s.openRaw4(), s.openRaw6(), s.openProxy()); err != nil {
		s.close()
		return nil, fmt.Errorf("open sockets for probes and relayed packets: %w", err)
	}
	probe := func(b []byte, local net.IP, remote net.Addr) {
		if from, ok := remote.(*net.IPAddr); ok && len(b) > udpHeader {
			r.received(datagram{data: b[udpHeader:],
				remote: netip.AddrPortFrom(rtnl.AddrOf(from.IP), binary.BigEndian.Uint16(b)),
				local:  netip.AddrPortFrom(rtnl.AddrOf(local), binary.BigEndian.Uint16(b[2:]))})
		}
	}
	s.read(part, 2*maxMessage, func(b []byte) error {
		n, to, from, err := s.raw4.ReadFrom(b)
		if err == nil && to != nil {
			probe(b[:n], to.Dst, from)
		}
		return err
	})
	if s.raw6 != nil {
		s.read(part, 2*maxMessage, func(b []byte) error {
			n, to, from, err := s.raw6.ReadFrom(b)
			if err == nil && to != nil {
				probe(b[:n], to.Dst, from)
			}
			return err
		})
	}
	s.read(part, 1<<16, func(b []byte) error {
		n, to, from, err := s.proxy.ReadFrom(b)
		if source, ok := from.(*net.UDPAddr); ok && err == nil && to != nil {
			r.outgoing(rtnl.AddrOf(to.Dst), uint16(source.Port), b[:n])
		}
		return err
	})
	return s, nil
}

// read calls one with a buffer, until its socket is closed.
func (s *sockets) read(part *supervise.Part, size int, one func([]byte) error) {
	s.wg.Go(func() {
		b := make([]byte, size)
		for err := error(nil); !errors.Is(err, net.ErrClosed); {
			part.Do(func() { err = one(b) })
		}
	})
}

func (s *sockets) openRaw4() error {
	c, err := net.ListenIP("ip4:udp", nil)
	if err != nil {
		return err
	}
	s.raw4 = ipv4.NewPacketConn(c)
	return errors.Join(s.raw4.SetBPF(onlyMessages(true)), s.raw4.SetControlMessage(ipv4.FlagDst, true))
}

func (s *sockets) openRaw6() error {
	c, err := net.ListenIP("ip6:udp", nil)
	if errors.Is(err, unix.EAFNOSUPPORT) {
		return nil
	}
	if err != nil {
		return err
	}
	s.raw6 = ipv6.NewPacketConn(c)
	const checksumAt = 6
	return errors.Join(s.raw6.SetBPF(onlyMessages(false)), s.raw6.SetControlMessage(ipv6.FlagDst, true),
		s.raw6.SetChecksum(true, checksumAt))
}

// openProxy opens one socket for all loopback addresses.
func (s *sockets) openProxy() error {
	loopback := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) (err error) {
		failed := c.Control(func(fd uintptr) {
			err = unix.BindToDevice(int(fd), "lo")
			_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, proxyBuffer) // else bursts lose more
		})
		return errors.Join(failed, err)
	}}
	c, err := loopback.ListenPacket(context.Background(), "udp4", ":0")
	if err != nil {
		return err
	}
	s.proxy = ipv4.NewPacketConn(c)
	return s.proxy.SetControlMessage(ipv4.FlagDst, true)
}

// send reports no errors: a way that cannot be taken gets no answer.
func (s *sockets) send(d datagram) {
	b := make([]byte, udpHeader, udpHeader+len(d.data)) // IPv4 needs no checksum
	binary.BigEndian.PutUint16(b, d.local.Port())
	binary.BigEndian.PutUint16(b[2:], d.remote.Port())
	binary.BigEndian.PutUint16(b[4:], uint16(cap(b)))
	b = append(b, d.data...)
	ttl, to, from := fullTTL, &net.IPAddr{IP: d.remote.Addr().AsSlice()}, d.local.Addr().AsSlice()
	if d.ttl > 0 {
		ttl = d.ttl
	}
	if d.remote.Addr().Is4() {
		s.ttl.Lock()
		defer s.ttl.Unlock()
		if s.raw4.SetTTL(ttl) == nil && s.raw4.SetWriteDeadline(time.Now().Add(writeTimeout)) == nil {
			_, _ = s.raw4.WriteTo(b, &ipv4.ControlMessage{Src: from}, to)
		}
	} else if s.raw6 != nil && s.raw6.SetWriteDeadline(time.Now().Add(writeTimeout)) == nil {
		_, _ = s.raw6.WriteTo(b, &ipv6.ControlMessage{Src: from, HopLimit: ttl}, to)
	}
}

func (s *sockets) inject(from netip.Addr, port uint16, packet []byte) {
	_, _ = s.proxy.WriteTo(packet, &ipv4.ControlMessage{Src: from.AsSlice()},
		&net.UDPAddr{IP: net.IPv4(127, 0, 0, 1), Port: int(port)})
}

func (s *sockets) proxyPort() uint16 { return s.proxy.LocalAddr().(*net.UDPAddr).AddrPort().Port() }

func (s *sockets) kick(tunnel netip.Addr) {
	const discard = 9
	if c, err := net.DialUDP("udp4", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(tunnel, discard))); err == nil {
		_, _ = c.Write(nil)
		c.Close()
	}
}

func (s *sockets) close() {
	if s.raw4 != nil {
		s.raw4.Close()
	}
	if s.raw6 != nil {
		s.raw6.Close()
	}
	if s.proxy != nil {
		s.proxy.Close()
	}
	s.wg.Wait()
}
