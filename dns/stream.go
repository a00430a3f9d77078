package dns

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"runtime/debug"
	"sync"
	"time"

	"golang.org/x/net/netutil"

	"nodenet/dns/batch"
	"nodenet/internal/base/backoff"
)

// Limits of TCP and TLS, of one socket (RFC 7766 section 6.2).
const (
	maxTCPConns     = 1024
	maxTCPPerClient = 64               // of maxTCPConns; an IPv6 client is its /64
	maxPipelined    = 32               // questions of a connection that are answered at a time
	tcpIdleTimeout  = 10 * time.Second // between questions
	tcpHurry        = 2 * time.Second  // the same, when most connections are taken
	tcpWriteTimeout = 10 * time.Second
	tcpLinger       = closeTimeout / 2 // at the end, for the query of a client that has just connected
)

// streamServer serves one socket over TCP or TLS. Questions of a connection
// are answered as they are ready, not in their order (RFC 7766 section 7).
type streamServer struct {
	srv *Server
	at  site
	ln  net.Listener
	tls *tls.Config // nil: plain TCP

	ctx    context.Context // of the questions
	cancel context.CancelFunc
	wg     sync.WaitGroup // the accept loop and the connections

	mu    sync.Mutex
	conns map[net.Conn]netip.Prefix // with their clients
	ends  time.Time                 // after it, no query is read; zero: the socket is open
}

// serveStream begins to accept. It calls failed when the socket fails.
func (s *Server) serveStream(at site, ln net.Listener, cfg *tls.Config, failed func()) *streamServer {
	t := &streamServer{
		srv: s, at: at, ln: netutil.LimitListener(screened{ln}, maxTCPConns), tls: cfg,
		conns: make(map[net.Conn]netip.Prefix),
	}
	t.ctx, t.cancel = context.WithCancel(s.background)
	t.wg.Go(func() {
		if err := t.accept(); !errors.Is(err, net.ErrClosed) {
			failed()
		}
	})
	return t
}

func (t *streamServer) accept() error {
	pause := time.Duration(0)
	for {
		c, err := t.ln.Accept()
		if isResource(err) {
			pause = backoff.Policy{First: 5 * time.Millisecond, Most: time.Second}.Next(pause)
			time.Sleep(pause)
			continue
		}
		if err != nil {
			return err
		}
		pause = 0
		from := c.RemoteAddr().(interface{ AddrPort() netip.AddrPort }).AddrPort()
		from = netip.AddrPortFrom(from.Addr().Unmap(), from.Port())
		if !t.enter(c, from.Addr()) {
			c.Close()
			continue
		}
		t.wg.Go(func() {
			defer t.leave(c)
			t.serve(batch.NewStream(c, tcpWriteTimeout), from)
		})
	}
}

// clientNet is what counts as one client.
func clientNet(a netip.Addr) netip.Prefix {
	bits := a.BitLen()
	if a.Is6() {
		bits = 64
	}
	p, err := a.WithZone("").Prefix(bits)
	if err != nil {
		return netip.Prefix{}
	}
	return p
}

// enter notes a connection; false: its client has too many.
func (t *streamServer) enter(c net.Conn, from netip.Addr) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	client, others := clientNet(from), 0
	for _, o := range t.conns {
		if o == client {
			others++
		}
	}
	if others >= maxTCPPerClient {
		return false
	}
	t.conns[c] = client
	return true
}

func (t *streamServer) leave(c net.Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.conns, c)
}

// idle is how long a connection may wait for its next question.
func (t *streamServer) idle() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.ends.IsZero() {
		return time.Until(t.ends)
	}
	if len(t.conns) > maxTCPConns*3/4 {
		return tcpHurry
	}
	return tcpIdleTimeout
}

// panicked counts and logs a panic.
func (s *Server) panicked(where string, err any) {
	s.metrics.panics.Add(1)
	s.log.Error("panic in "+where, "err", fmt.Sprint(err), "stack", string(debug.Stack()))
}

// close ends the socket and, after the questions in hand or when ctx ends,
// the connections.
func (t *streamServer) close(ctx context.Context) {
	t.ln.Close()
	t.mu.Lock()
	t.ends = time.Now().Add(tcpLinger)
	for c := range t.conns {
		_ = c.SetReadDeadline(t.ends) // it fails if the connection is closed
	}
	t.mu.Unlock()
	stop := context.AfterFunc(ctx, func() {
		t.cancel()
		t.mu.Lock()
		defer t.mu.Unlock()
		for c := range t.conns {
			c.Close()
		}
	})
	t.wg.Wait()
	stop()
	t.cancel()
}
