package http1

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"slices"
)

// taken is a client's connection, which may move between net/http and this package. It has the bytes that one of them
// had read ahead. It is wrapped once, however often it moves.
type taken struct {
	net.Conn
	tls   *tls.ConnectionState // nil: not encrypted
	moved bool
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

// giveBack lets a server go on with the connection. It is false if the server has been shut down.
func (t *taken) giveBack(srv *http.Server) bool {
	t.stay = stayFor
	ln := &single{next: t, addr: t.LocalAddr()}
	if t.tls != nil {
		ln.next = encrypted{t}
	}
	srv.Serve(ln)
	return ln.next == nil
}

// encrypted is a connection whose requests get the field TLS from net/http.
type encrypted struct{ *taken }

// ConnectionState is that of tls.Conn.
func (e encrypted) ConnectionState() tls.ConnectionState { return *e.tls }

type takenKey struct{}

func takenOf(r *http.Request) *taken { return r.Context().Value(takenKey{}).(*taken) }

// Abort closes the connection of a request of a Server, also one of HTTP/2.
func Abort(r *http.Request) { takenOf(r).Close() }

// Hijack is that of http.ResponseController, for a request of a Server. If it fails, it closes the connection:
// net/http has given it up by then, and a client can provoke the failure.
func Hijack(w http.ResponseWriter, r *http.Request) (net.Conn, *bufio.ReadWriter, error) {
	c, buffers, err := http.NewResponseController(w).Hijack()
	if err != nil && !errors.Is(err, http.ErrNotSupported) {
		Abort(r)
	}
	return c, buffers, err
}

// withTaken is the ConnContext of an http.Server.
func withTaken(ctx context.Context, c net.Conn) context.Context {
	if e, ok := c.(encrypted); ok {
		c = e.taken
	}
	t, ok := c.(*taken)
	if !ok {
		t = &taken{Conn: c}
	}
	return context.WithValue(ctx, takenKey{}, t)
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
