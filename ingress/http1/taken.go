package http1

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"slices"

	"nodenet/ingress/fields"
)

// taken is a client's connection, which may move between net/http and this package. It has the bytes that one of them
// had read ahead. It is wrapped once, however often it moves.
type taken struct {
	net.Conn
	tls   *tls.ConnectionState // nil: not encrypted
	lasts context.Context      // see Port.Open
	moved bool                 // this package has served a request on it
	begun func()               // is called at its first request and at its end, and perhaps more often
	ahead []byte
	stay  int // requests that are left to net/http
}

// unread puts back what a reader of the connection has buffered.
func (t *taken) unread(r *bufio.Reader) {
	b, _ := r.Peek(r.Buffered())
	t.ahead = slices.Concat(b, t.ahead)
}

// Read implements net.Conn.
func (t *taken) Read(b []byte) (int, error) {
	if len(t.ahead) == 0 {
		t.ahead = nil
		return t.Conn.Read(b)
	}
	n := copy(b, t.ahead)
	t.ahead = t.ahead[n:]
	return n, nil
}

// Close implements net.Conn.
func (t *taken) Close() error {
	t.begun()
	return t.Conn.Close()
}

// CloseWrite ends the stream to the client.
func (t *taken) CloseWrite() error { return CloseWrite(t.Conn) }

// stays counts a request, and reports whether it is left to net/http.
func (t *taken) stays() bool {
	if t.stay == 0 {
		return false
	}
	t.stay--
	return true
}

// mayBeHTTP2 is true at the start of a connection, unless TLS has agreed on something else. net/http takes each
// connection that it is lent for a new one, and a proxy in front would not see the requests after a late preface.
func (t *taken) mayBeHTTP2() bool {
	return !t.moved && (t.tls == nil || t.tls.NegotiatedProtocol == "h2")
}

// lend lets a server go on with the connection. It is false if the server has been shut down.
func (t *taken) lend(srv *http.Server) bool {
	if t.moved {
		t.stay = stayFor
	}
	ln := &single{next: &lent{t, fields.NewReader(t, srv.MaxHeaderBytes)}, addr: t.LocalAddr()}
	srv.Serve(ln)
	return ln.next == nil
}

// lent is a connection as net/http sees it.
type lent struct {
	*taken
	fields *fields.Reader
}

// Read implements net.Conn.
func (l *lent) Read(b []byte) (int, error) { return l.fields.Read(b) }

type lentKey struct{}

// withLent is the ConnContext of an http.Server.
func withLent(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, lentKey{}, c)
}

func lentOf(r *http.Request) *lent { return r.Context().Value(lentKey{}).(*lent) }

// noteState is the ConnState of an http.Server.
func noteState(c net.Conn, state http.ConnState) {
	if l, ok := c.(*lent); ok && (state == http.StateIdle || state == http.StateActive) {
		l.fields.InHead(state == http.StateIdle)
	}
}

// Abort closes the connection of a request of a Server, also one of HTTP/2.
func Abort(r *http.Request) { lentOf(r).Close() }

// Hijack is that of http.ResponseController, for a request of a Server. If it fails, it closes the connection:
// net/http has given it up by then, and a client can provoke the failure.
func Hijack(w http.ResponseWriter, r *http.Request) (net.Conn, *bufio.ReadWriter, error) {
	c, buffers, err := http.NewResponseController(w).Hijack()
	if err != nil && !errors.Is(err, http.ErrNotSupported) {
		Abort(r)
	}
	return c, buffers, err
}

// single is a listener with one connection.
type single struct {
	next net.Conn // nil once it is accepted
	addr net.Addr
}

func (l *single) Addr() net.Addr { return l.addr }
func (l *single) Close() error   { return nil }

func (l *single) Accept() (c net.Conn, _ error) {
	if c, l.next = l.next, nil; c == nil {
		return nil, net.ErrClosed
	}
	return c, nil
}
