package gossip

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"
)

// memberBuffer is the UDP socket's: a large cluster's packets of a moment.
const memberBuffer = 2 << 20

// transport carries memberlist. memberlist's own one would allocate 64 KiB for each packet,
// most of what an idle node leaves to the garbage collector, and let any number of strangers'
// streams in. memberlist itself gives a stream 4 probe intervals in all.
type transport struct {
	udp      *net.UDPConn
	tcp      *net.TCPListener
	gate     *gate
	barred   *atomic.Bool         // the kernel refused the last packet, as it does for a firewall's rule
	patience func() time.Duration // with the streams of known nodes
	packets  chan *memberlist.Packet
	streams  chan net.Conn
	done     chan struct{}
	stop     func()
	wg       sync.WaitGroup
}

func newTransport(bind netip.AddrPort, g *gate, barred *atomic.Bool, patience func() time.Duration) (*transport, error) {
	ln, err := (&net.ListenConfig{Control: listening}).Listen(context.Background(), "tcp", bind.String())
	if err != nil {
		return nil, err
	}
	tcp := ln.(*net.TCPListener)
	packets, err := (&net.ListenConfig{Control: anyAddress}).ListenPacket(context.Background(), "udp", bind.String())
	if err != nil {
		tcp.Close()
		return nil, err
	}
	udp := packets.(*net.UDPConn)
	_ = udp.SetReadBuffer(memberBuffer) // the kernel cuts it to its limit
	t := &transport{udp: udp, tcp: tcp, gate: g, barred: barred, patience: patience, packets: make(chan *memberlist.Packet),
		streams: make(chan net.Conn), done: make(chan struct{})}
	t.stop = sync.OnceFunc(func() {
		close(t.done)
		tcp.Close()
		udp.Close()
		t.wg.Wait()
	})
	t.wg.Go(t.receive)
	t.wg.Go(t.accept)
	return t, nil
}

// failed reports whether a loop has to end after an error, and waits a moment if not.
func (t *transport) failed() bool {
	select {
	case <-t.done:
		return true
	case <-time.After(100 * time.Millisecond):
		return false
	}
}

func (t *transport) receive() {
	buf := make([]byte, 1<<16)
	for {
		n, from, err := t.udp.ReadFromUDPAddrPort(buf)
		if err != nil {
			if t.failed() {
				return
			}
			continue
		}
		if n == 0 {
			continue // memberlist would look at its first byte
		}
		from = netip.AddrPortFrom(from.Addr().Unmap(), from.Port())
		p := &memberlist.Packet{Buf: bytes.Clone(buf[:n]), From: net.UDPAddrFromAddrPort(from), Timestamp: time.Now()}
		select {
		case t.packets <- p:
		case <-t.done:
			return
		}
	}
}

// accept passes streams on to memberlist, which starts a goroutine for each.
func (t *transport) accept() {
	for {
		c, err := t.tcp.Accept()
		if err != nil {
			if t.failed() {
				return
			}
			continue
		}
		p := t.gate.admit(c, remoteIP(c))
		if p == nil {
			c.Close()
			continue
		}
		gc := &gatedConn{heardConn: heardConn{c, p}, left: memberBytesEarly}
		c = gc
		if p.trusted {
			gc.left, c = memberBytes, patientConn{gc, t.patience}
		}
		select {
		case t.streams <- c:
		case <-t.done:
			gc.Close()
			return
		}
	}
}

// The methods below implement memberlist.NodeAwareTransport.

func (t *transport) PacketCh() <-chan *memberlist.Packet { return t.packets }
func (t *transport) StreamCh() <-chan net.Conn           { return t.streams }

func (t *transport) Shutdown() error {
	t.stop()
	return nil
}

func (t *transport) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	a, err := netip.ParseAddr(ip)
	return a.AsSlice(), port, err
}

func (t *transport) WriteTo(b []byte, addr string) (time.Time, error) {
	return t.WriteToAddress(b, memberlist.Address{Addr: addr})
}

func (t *transport) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	addr, err := t.remote(to)
	if err == nil {
		_, err = t.udp.WriteToUDPAddrPort(b, addr)
		t.barred.Store(errors.Is(err, syscall.EPERM))
	}
	return time.Now(), err
}

func (t *transport) DialTimeout(addr string, d time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, d)
}

func (t *transport) DialAddressTimeout(to memberlist.Address, d time.Duration) (net.Conn, error) {
	addr, err := t.remote(to)
	if err != nil {
		return nil, err
	}
	return (&net.Dialer{Timeout: d, Control: smallSegments}).Dial("tcp", addr.String())
}

// remote is a member's address: they are never names.
func (t *transport) remote(a memberlist.Address) (netip.AddrPort, error) {
	addr, err := netip.ParseAddrPort(a.Addr)
	if err != nil {
		return addr, fmt.Errorf("address of member %s: %w", a.Name, err)
	}
	return netip.AddrPortFrom(addr.Addr().Unmap(), addr.Port()), nil
}
