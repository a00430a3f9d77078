package ingress

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"nodenet/ingress/http1"
)

// A connection for a host name that is passed through gets as far as the TLS handshake,
// which reads the name. Then it is taken away from the server, and its backend gets what
// the client sent so far:
//
//	client ─► held ─► crypto/tls ─► server name ─► route with pass_through
//	            └──────── first bytes ──────────────► backend

// held is a connection that remembers what was read from it until the handshake began.
type held struct {
	net.Conn
	client *client // below the PROXY protocol
	first  []byte
	known  atomic.Bool // the handshake goes on here: nothing more is remembered
	taken  atomic.Bool // the server has lost it
}

// helloBytes limits the first message of TLS, as in nginx. Browsers send 2 KiB.
const helloBytes = 16 << 10

// Read implements net.Conn.
func (h *held) Read(b []byte) (int, error) {
	if !h.known.Load() && len(h.first) > helloBytes {
		return 0, errHello
	}
	n, err := h.Conn.Read(b)
	if !h.known.Load() {
		h.first = append(h.first, b[:n]...)
	}
	return n, err
}

// What the server does to a connection that it has lost has no effect.

func (h *held) Write(b []byte) (int, error) {
	if h.taken.Load() {
		return len(b), nil
	}
	return h.Conn.Write(b)
}

func (h *held) Close() error {
	if h.taken.Load() {
		return nil
	}
	return h.Conn.Close()
}

func (h *held) SetDeadline(t time.Time) error {
	return errors.Join(h.SetReadDeadline(t), h.SetWriteDeadline(t))
}

func (h *held) SetReadDeadline(t time.Time) error {
	if h.taken.Load() {
		return nil
	}
	return h.Conn.SetReadDeadline(t)
}

func (h *held) SetWriteDeadline(t time.Time) error {
	if h.taken.Load() {
		return nil
	}
	return h.Conn.SetWriteDeadline(t)
}

var (
	errPassed = errors.New("passed to the service")
	errHello  = errors.New("the TLS ClientHello is too long")
	errClient = errors.New("the route does not allow this client")
)

// passed returns the route that takes all TLS connections for a host name, or nil.
func (t *table) passed(host string) *route {
	for _, routes := range t.routesOf(host) {
		for _, r := range routes {
			if r.PassThrough {
				return r
			}
		}
		if len(routes) > 0 { // the name's own routes come before those of a wildcard
			break
		}
	}
	return nil
}

// passThrough takes a connection away if its host name is passed through.
func (s *Server) passThrough(h *tls.ClientHelloInfo) (*tls.Config, error) {
	c, ok := h.Conn.(*held)
	if !ok {
		return nil, nil
	}
	c.known.Store(true)
	host := strings.ToLower(h.ServerName)
	r := s.table.Load().passed(host)
	if r == nil {
		c.first = nil
		return nil, nil
	}
	client := c.RemoteAddr().String()
	allowed := r.passes(host, clientOf(client), c.client)
	if r.Log {
		s.log.Info("connection", "client", client, "host", h.ServerName, "route", r.key, "allowed", allowed)
	}
	if !allowed {
		return nil, errClient
	}
	if err := c.SetDeadline(time.Time{}); err != nil { // those of net/http are for the headers of a request
		return nil, err
	}
	c.taken.Store(true)
	go s.tunnel(c, r, host)
	return nil, errPassed
}

// passes reports whether a route with pass_through takes a client's connection for a host name.
func (r *route) passes(host string, addr netip.Addr, conn *client) bool {
	return r.allows(addr) && !r.refusesMasqueraded(conn) && r.absentFor(host, "/") == nil
}

// tunnel connects a client with a backend.
func (s *Server) tunnel(c *held, r *route, host string) {
	defer s.running.begin().Add(-1)
	defer c.Conn.Close()
	x := &exchange{Server: s, route: r, host: host, path: r.Path, began: time.Now()}
	x.caller.addr = clientOf(c.RemoteAddr().String())
	x.caller.conn = c.client
	defer x.end()
	if x.ofDevice() {
		defer x.whileGranted(c.Conn)()
	}
	to, err := x.connect(c.client.lasts)
	if errors.Is(err, errNoBackend) || errors.Is(err, errRerouted) {
		s.log.Debug("connection not passed through", "route", r.key, "why", r.why)
		x.countDenial()
	} else if err != nil && c.client.lasts.Err() == nil {
		x.failed(err)
	}
	if x.unreached != nil {
		x.countFailure(x.unreached)
	}
	if err != nil {
		return
	}
	x.route.outcome.succeeded()
	defer to.Close()
	defer context.AfterFunc(c.client.lasts, func() { to.Close() })()
	if _, err := to.Write(c.first); err == nil {
		join(c.Conn, &awaited{Conn: to, arrived: x.attemptSucceeded, ended: func() { x.attemptFailed(false) }})
	}
}

// connect returns a connection to a backend. If the route changes in the meantime, the new one must admit the client.
func (x *exchange) connect(ctx context.Context) (to net.Conn, err error) {
	defer x.release()
	for {
		err = x.tryBackends(ctx, func(at netip.AddrPort) (again bool, err error) {
			to, err = x.pool.Dial(ctx, "tcp", at.String())
			return err != nil, err
		})
		if !errors.Is(err, errRerouted) {
			return to, err
		}
		next := x.wait.table.find(x.host, x.path)
		if !next.PassThrough || !next.passes(x.host, x.caller.addr, x.caller.conn) {
			return nil, err
		}
		x.route, x.tried = next, nil
	}
}

// join copies in both directions until both have ended.
func join(a, b net.Conn) {
	var both sync.WaitGroup
	for _, way := range [][2]net.Conn{{a, b}, {b, a}} {
		both.Go(func() {
			if _, err := io.Copy(way[0], way[1]); err != nil {
				way[1].Close()
			}
			if http1.CloseWrite(way[0]) != nil {
				way[0].Close()
			}
		})
	}
	both.Wait()
}
