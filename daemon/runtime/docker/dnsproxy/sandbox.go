package dnsproxy

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync/atomic"

	wire "github.com/miekg/dns"

	"nodenet/internal/base/fdstore"
	"nodenet/lb/dnsredirect"
)

// The Keeper has three descriptors of each sandbox. A name is one of these prefixes and the sandbox's ID.
const (
	KeptUDP   = "udp-"
	KeptTCP   = "tcp-"
	KeptNetns = "netns-"
)

// sandbox has the sockets in one container.
type sandbox struct {
	namespace
	id     string
	udp    *net.UDPConn
	tcp    *net.TCPListener
	probe  dnsredirect.Probe
	server *Server

	preparing atomic.Bool
	prepared  chan net.Conn
}

// listen serves the namespace at path, with the sockets of the previous process if it has left them.
func (ps *Proxies) listen(id, path string) (*sandbox, error) {
	ns, err := openNamespace(path)
	if err != nil {
		return nil, err
	}
	s := &sandbox{namespace: ns, id: id}
	if err := ns.do(func() error { return s.open(ps.Keeper) }); err != nil {
		s.dropKept(ps.Keeper)
		s.close()
		return nil, fmt.Errorf("listen in its network namespace: %w", err)
	}
	_ = ps.Keeper.Keep(KeptNetns+id, ns.File) // without it, the standby cannot serve the sandbox
	ps.serve(s)
	return s, nil
}

// Resume serves a sandbox whose sockets and rules another process has set up. The caller drains the server, and then
// closes the three descriptors.
func (ps *Proxies) Resume(id string, netns *os.File, udp *net.UDPConn, tcp *net.TCPListener) *Server {
	s := &sandbox{namespace: namespace{netns}, id: id, udp: udp, tcp: tcp}
	ps.serve(s)
	return s.server
}

func (ps *Proxies) serve(s *sandbox) {
	s.probe.Socket = s.udp
	s.prepared = make(chan net.Conn)
	r := &resolver{Proxies: ps, sandbox: s.id, network: s}
	s.server = NewServer(func(ctx context.Context, q *wire.Msg, from netip.AddrPort, tcp bool) *wire.Msg {
		return r.resolve(ctx, request{Msg: q, port: from.Port(), tcp: tcp})
	}, ps.part)
	s.server.ServeUDP(s.udp)
	s.server.ServeTCP(s.tcp)
}

// open listens at the address of Docker's resolver, which a container's firewall admits. If the service manager cannot
// keep a socket, that costs only the queries during a restart.
func (s *sandbox) open(keeper *fdstore.Sockets) (err error) {
	at := netip.AddrPortFrom(dnsredirect.Embedded.Addr(), 0)
	s.udp, _ = keeper.Open(KeptUDP+s.id, "udp", at).(*net.UDPConn)
	if s.udp == nil {
		s.udp, err = net.ListenUDP("udp4", net.UDPAddrFromAddrPort(at))
		if err != nil {
			return err
		}
		_ = keeper.Keep(KeptUDP+s.id, s.udp)
	}
	s.tcp, _ = keeper.Open(KeptTCP+s.id, "tcp", at).(*net.TCPListener)
	if s.tcp == nil {
		s.tcp, err = net.ListenTCP("tcp4", net.TCPAddrFromAddrPort(at))
		if err != nil {
			return err
		}
		_ = keeper.Keep(KeptTCP+s.id, s.tcp)
	}
	_ = s.udp.SetReadBuffer(1 << 20) // for the queries of a restart; the kernel may grant less
	return nil
}

func (s *sandbox) redirect() dnsredirect.Redirect {
	return dnsredirect.Redirect{UDP: fdstore.Addr(s.udp).Port(), TCP: fdstore.Addr(s.tcp).Port()}
}

// dialDocker takes a socket that was opened in advance, because entering the namespace is slow. It has sent nothing
// yet, so it meets the container's current rules.
func (s *sandbox) dialDocker(ctx context.Context, tcp bool) (net.Conn, error) {
	if tcp {
		return s.dial(ctx, true)
	}
	if !s.preparing.Swap(true) {
		go s.server.part.Do(s.prepare)
	}
	select {
	case c := <-s.prepared:
		return c, nil
	default:
		return s.dial(ctx, false)
	}
}

func (s *sandbox) prepare() {
	defer s.preparing.Store(false)
	for {
		c, err := s.dial(s.server.reading, false)
		if err != nil {
			return
		}
		select {
		case s.prepared <- c:
		case <-s.server.reading.Done():
			c.Close()
			return
		}
	}
}

func (s *sandbox) isDirect() bool { return s.probe.IsDirect() }

func (s *sandbox) dropKept(keeper *fdstore.Sockets) {
	for _, prefix := range []string{KeptUDP, KeptTCP, KeptNetns} {
		keeper.Drop(prefix + s.id)
	}
}

func (s *sandbox) close() {
	if s.udp != nil {
		s.udp.Close()
	}
	if s.tcp != nil {
		s.tcp.Close()
	}
	s.Close()
}
