package dnsproxy

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/internal/base/backoff"
	"nodenet/internal/base/fdstore"
	"nodenet/lb/dnsredirect"
)

const (
	// These limits are for each container. Queries that wait for a dead upstream leave room for others.
	maxQueries     = 2 * maxForwarded
	maxConnections = 64

	idleTime  = 10 * time.Second
	queryTime = 13 * time.Second // Docker tries three servers for four seconds each
	drainTime = 2 * time.Second
	linger    = 100 * time.Millisecond
)

// server has the sockets in one sandbox.
type server struct {
	*Proxies
	sandbox  string
	ns       namespace
	udp      *net.UDPConn
	tcp      *net.TCPListener
	resolver resolver

	reading, responding context.Context
	stopReading, abort  context.CancelFunc
	work                sync.WaitGroup
}

// listen serves the namespace at path, with the sockets of the previous process if it has left them.
func listen(ps *Proxies, sandbox, path string) (*server, error) {
	ns, err := openNamespace(path)
	if err != nil {
		return nil, err
	}
	s := &server{Proxies: ps, sandbox: sandbox, ns: ns}
	if err := ns.do(s.open); err != nil {
		s.dropKept()
		s.close()
		return nil, fmt.Errorf("listen in its network namespace: %w", err)
	}
	s.resolver = resolver{Proxies: ps, sandbox: sandbox, dial: ns.dialDocker}
	s.reading, s.stopReading = context.WithCancel(context.Background())
	s.responding, s.abort = context.WithCancel(context.Background())
	s.work.Go(s.serveUDP)
	s.work.Go(s.serveTCP)
	return s, nil
}

func (s *server) keptAs(network string) string { return network + "-" + s.sandbox }

// open listens at the address of Docker's resolver, which a container's firewall admits. If the service manager cannot
// keep a socket, that costs only the queries during a restart.
func (s *server) open() (err error) {
	at := netip.AddrPortFrom(dnsredirect.Embedded.Addr(), 0)
	s.udp, _ = s.Keeper.Open(s.keptAs("udp"), "udp", at).(*net.UDPConn)
	if s.udp == nil {
		s.udp, err = net.ListenUDP("udp4", net.UDPAddrFromAddrPort(at))
		if err != nil {
			return err
		}
		_ = s.Keeper.Keep(s.keptAs("udp"), s.udp)
	}
	s.tcp, _ = s.Keeper.Open(s.keptAs("tcp"), "tcp", at).(*net.TCPListener)
	if s.tcp == nil {
		s.tcp, err = net.ListenTCP("tcp4", net.TCPAddrFromAddrPort(at))
		if err != nil {
			return err
		}
		_ = s.Keeper.Keep(s.keptAs("tcp"), s.tcp)
	}
	_ = s.udp.SetReadBuffer(1 << 20) // for the queries of a restart; the kernel may grant less
	return nil
}

func (s *server) udpPort() uint16 { return fdstore.Addr(s.udp).Port() }
func (s *server) tcpPort() uint16 { return fdstore.Addr(s.tcp).Port() }

// drain stops reading, and waits for the pending responses.
func (s *server) drain() {
	s.stopReading()
	_ = s.udp.SetReadDeadline(time.Now())
	_ = s.tcp.SetDeadline(time.Now())
	defer time.AfterFunc(drainTime, s.abort).Stop()
	s.work.Wait()
}

func (s *server) dropKept() {
	s.Keeper.Drop(s.keptAs("udp"))
	s.Keeper.Drop(s.keptAs("tcp"))
}

func (s *server) close() {
	if s.udp != nil {
		s.udp.Close()
	}
	if s.tcp != nil {
		s.tcp.Close()
	}
	s.ns.Close()
}

// survives reports whether a loop continues after the error of a socket.
func (s *server) survives(err error) bool {
	return !errors.Is(err, os.ErrDeadlineExceeded) && backoff.Sleep(s.reading, linger)
}

// spawn runs f in the background once one of the slots is free.
func (s *server) spawn(slots chan struct{}, f func()) {
	slots <- struct{}{}
	s.work.Go(func() {
		defer func() { <-slots }()
		s.part.Do(f)
	})
}

func (s *server) serveUDP() {
	slots := make(chan struct{}, maxQueries)
	buf := make([]byte, wire.DefaultMsgSize)
	for {
		n, from, err := s.udp.ReadFromUDPAddrPort(buf)
		if err != nil && !s.survives(err) {
			return
		}
		q := new(wire.Msg)
		if err != nil || q.Unpack(buf[:n]) != nil {
			continue
		}
		s.spawn(slots, func() {
			if response := s.respond(request{Msg: q, port: from.Port()}); response != nil {
				_, _ = s.udp.WriteToUDPAddrPort(response, from) // the client repeats its query
			}
		})
	}
}

func (s *server) serveTCP() {
	slots := make(chan struct{}, maxConnections)
	for {
		c, err := s.tcp.AcceptTCP()
		if err == nil {
			s.spawn(slots, func() { s.serveConnection(c) })
		} else if !s.survives(err) {
			return
		}
	}
}

// serveConnection responds to one query at a time, as Docker's resolver does.
func (s *server) serveConnection(c *net.TCPConn) {
	defer c.Close()
	idle := time.AfterFunc(idleTime, func() { c.Close() })
	defer idle.Stop()
	defer context.AfterFunc(s.reading, func() {
		_ = c.SetReadDeadline(time.Now().Add(linger)) // a client that has just connected still sends its query
		_ = c.SetWriteDeadline(time.Now().Add(drainTime + linger))
	})()
	stream := wire.Conn{Conn: c}
	for {
		packet, err := stream.ReadMsgHeader(nil)
		q := new(wire.Msg)
		if err != nil || q.Unpack(packet) != nil {
			return
		}
		idle.Stop()
		response := s.respond(request{Msg: q, port: c.RemoteAddr().(*net.TCPAddr).AddrPort().Port(), tcp: true})
		if response == nil {
			return
		}
		idle.Reset(idleTime)
		if _, err := stream.Write(response); err != nil {
			return
		}
	}
}

// respond returns the packed response; nil: there is none.
func (s *server) respond(q request) []byte {
	if q.Response {
		return nil
	}
	ctx, cancel := context.WithTimeout(s.responding, queryTime)
	defer cancel()
	m := s.resolver.resolve(ctx, q)
	if m == nil || s.responding.Err() != nil { // the client repeats its query, for the next process
		return nil
	}
	m.Compress = true
	packet, _ := m.Pack() // it came from a packet
	return packet
}
