package http1

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"os"
	"runtime/debug"
	"slices"
	"time"
)

// conn serves the plain requests of a connection.
type conn struct {
	*taken
	server *Server
	in     *bufio.Reader
	r      request
	blank  *http.Request // what all requests have in common
	w      writer
	cancel context.CancelFunc // ends the running request
	look   *time.Timer
	looked chan struct{} // gets a value when watch has returned
	lends  bool          // the next request is not plain
}

// lookAfter is when a request begins to watch whether its client has gone. Most have ended by then, and need no
// goroutine for that.
const lookAfter = 50 * time.Millisecond

// past is a deadline that interrupts reads and writes.
var past = time.Unix(1, 0)

// newConn reads and writes a connection through buffers that are not in use.
func (s *Server) newConn(t *taken, buffers *bufio.ReadWriter) *conn {
	ctx, cancel := context.WithCancel(s.ended)
	c := &conn{taken: t, server: s, in: buffers.Reader, cancel: cancel, looked: make(chan struct{}, 1),
		w:     writer{out: buffers.Writer, header: http.Header{}, ending: s.ending},
		blank: new(http.Request).WithContext(ctx)}
	c.in.Reset(t)
	c.w.out.Reset(c)
	return c
}

// run answers the plain requests of a connection. If net/http has read the first one, it is in c.r.
func (c *conn) run() {
	s := c.server
	defer s.running.Done()
	defer func() {
		if p := recover(); p != nil && p != http.ErrAbortHandler {
			s.std.ErrorLog.Printf("http: panic serving %s: %v\n%s", c.blank.RemoteAddr, p, debug.Stack())
		}
		if c.cancel(); !c.lends || !c.lend(s.std) {
			c.Close()
		}
	}()
	defer context.AfterFunc(s.ending, func() { c.SetReadDeadline(past) })()
	defer context.AfterFunc(s.ended, func() { c.Close() })()
	defer context.AfterFunc(c.lasts, c.cancel)()
	if !c.moved && !(c.greet() && c.next(s.std.ReadHeaderTimeout)) {
		return
	}
	c.moved, c.look = true, time.AfterFunc(time.Hour, c.watch)
	c.begun()
	for handler := s.handler(); c.serve(handler) && c.next(s.std.IdleTimeout); {
	}
}

// greet learns who the client of a new connection is, and reports whether requests may follow.
func (c *conn) greet() bool {
	c.blank.RemoteAddr = c.RemoteAddr().String()
	secure, ok := c.Conn.(*tls.Conn)
	if !ok {
		return true
	}
	ctx, cancel := context.WithTimeout(c.server.ending, c.server.std.ReadHeaderTimeout)
	defer cancel()
	err := secure.HandshakeContext(ctx)
	if e, ok := errors.AsType[tls.RecordHeaderError](err); ok && e.Conn != nil && printable(string(e.RecordHeader[:3])) {
		io.WriteString(e.Conn, "HTTP/1.0 400 Bad Request\r\n\r\nthis port is for https://\n")
	}
	if err != nil {
		return false
	}
	c.tls = new(secure.ConnectionState())
	c.blank.TLS = c.tls
	return c.tls.NegotiatedProtocol == "" || slices.Contains(Protocols, c.tls.NegotiatedProtocol)
}

// Protocols are those that a Server speaks over TLS, the best first, by their names in ALPN (RFC 7301).
var Protocols = []string{"h2", "http/1.1", "http/1.0"}

// next waits for a request, and reports whether it is plain. Then it is in c.r.
func (c *conn) next(wait time.Duration) bool {
	c.SetReadDeadline(time.Now().Add(wait))
	if c.server.ending.Err() != nil {
		return false
	}
	if _, err := c.in.Peek(1); err != nil {
		return false
	}
	c.SetReadDeadline(time.Time{})
	b, _ := c.in.Peek(c.in.Buffered())
	n := c.r.parse(b, c.blank)
	if c.lends = n == 0; c.lends {
		c.unread(c.in)
		return false
	}
	c.in.Discard(n)
	return true
}

// serve answers c.r, and reports whether the connection may have another request.
func (c *conn) serve(handler http.Handler) bool {
	c.look.Reset(lookAfter)
	defer func() {
		if c.r.Request = (http.Request{}); !c.look.Stop() {
			c.SetReadDeadline(past)
			<-c.looked
		}
	}()
	c.w.head = c.r.Method == http.MethodHead
	handler.ServeHTTP(&c.w, &c.r.Request)
	return c.w.finish()
}

// watch ends the running request when its client closes the connection.
func (c *conn) watch() {
	if _, err := c.in.Peek(1); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		c.cancel()
	}
	c.looked <- struct{}{}
}

// Write sends a part of an answer, unless the client stalls.
func (c *conn) Write(b []byte) (int, error) {
	c.SetWriteDeadline(time.Now().Add(c.server.stall))
	defer c.SetWriteDeadline(time.Time{}) // TLS may have to write while we read
	return c.taken.Write(b)
}
