package http1

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"maps"
	"math"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

var (
	errAnswerHeaders = errors.New("the answer's headers are too large")
	errUnasked       = errors.New("the idle connection was closed, or the backend sent something unasked")
	errSwitched      = errors.New("the backend answers in another protocol")
)

// backendConn is a connection to a backend, for one request at a time.
type backendConn struct {
	*Socket
	pool  *Pool
	at    netip.AddrPort
	w     bytes.Buffer // what is not yet sent of the request
	r     *bufio.Reader
	left  int64           // bytes that may still be read
	flush func() error    // what the client gets, before more is waited for; nil: not necessary
	ctx   context.Context // of the request
	stop  func() bool     // ends the watch over ctx; nil: it has not begun
	old   bool            // was idle at the last sweep

	used, usable, sent bool                  // see ask
	tryAsk             func(fd uintptr) bool // made once, because it is on the heap
}

func newBackendConn(conn net.Conn, pool *Pool, at netip.AddrPort) *backendConn {
	c := &backendConn{Socket: NewSocket(conn), pool: pool, at: at}
	c.r, c.tryAsk = bufio.NewReader(c), c.write
	return c
}

// past is a deadline that interrupts reads and writes.
var past = time.Unix(1, 0)

// watchAfter is when a request begins to watch its context. Most have ended by then, and make no garbage for that.
const watchAfter = 10 * time.Millisecond

// watch begins to watch the context if an error is that of the deadline watchAfter, and reports whether it did.
func (c *backendConn) watch(err error) bool {
	if err == nil || c.stop != nil || !errors.Is(err, os.ErrDeadlineExceeded) {
		return false
	}
	c.SetDeadline(time.Time{})
	c.stop = context.AfterFunc(c.ctx, func() { c.SetDeadline(past) })
	return true
}

// Read implements net.Conn.
func (c *backendConn) Read(b []byte) (int, error) {
	if c.left <= 0 {
		return 0, errAnswerHeaders
	}
	if c.flush != nil {
		if err := c.flush(); err != nil {
			return 0, err
		}
	}
	b = b[:min(int64(len(b)), c.left)]
	n, err := c.Socket.Read(b)
	if c.watch(err) {
		n, err = c.Socket.Read(b)
	}
	c.left -= int64(n)
	return n, err
}

// quiet reports whether an idle connection is open and has no data, which would be taken for the answer
// to the next request.
func (c *backendConn) quiet() (ok bool) {
	c.raw.Control(func(fd uintptr) { ok = isQuiet(fd) })
	return ok
}

func isQuiet(fd uintptr) bool {
	one := call{b: make([]byte, 1)}
	return one.do(unix.SYS_READ, fd) == unix.EAGAIN
}

// ask sends c.w. If the connection was used before, it must be quiet to be usable. Then ask also waits until
// something arrives, which saves a read in vain.
func (c *backendConn) ask() error {
	c.sent, c.usable = false, !c.used
	if c.watch(c.raw.Read(c.tryAsk)) {
		c.raw.Read(c.tryAsk)
	}
	if !c.usable {
		return errUnasked
	}
	c.used = true
	_, err := c.w.WriteTo(c.Conn)
	if c.watch(err) {
		_, err = c.w.WriteTo(c.Conn)
	}
	return err
}

// write sends what the socket takes at once. It is false to wait for the answer.
func (c *backendConn) write(fd uintptr) bool {
	if c.sent {
		return true
	}
	if c.usable = c.usable || isQuiet(fd); !c.usable || c.w.Len() > shortCall {
		return true
	}
	w := call{b: c.w.Bytes()}
	w.do(unix.SYS_WRITE, fd)
	c.w.Next(w.n)
	c.sent = true
	return !c.used || c.w.Len() > 0
}

// send sends a request and reads the answer's headers.
func (c *backendConn) send(r *http.Request, client http.ResponseWriter, a *Answer) (*http.Response, error) {
	c.left, c.ctx = answerHeaders, r.Context()
	c.SetDeadline(time.Now().Add(watchAfter))
	answer, err := c.exchange(r, client, a)
	switch {
	case err != nil:
		c.end(false)
		return nil, err
	case answer.Body == http.NoBody:
		c.end(!answer.Close)
		return answer, nil
	case answer.ContentLength < 0 || strings.HasPrefix(answer.Header.Get("Content-Type"), "text/event-stream"):
		c.flush = http.NewResponseController(client).Flush
	}
	c.left = math.MaxInt64
	a.body = answerBody{answer.Body, c, !answer.Close}
	answer.Body = &a.body
	return answer, nil
}

func (c *backendConn) exchange(r *http.Request, client http.ResponseWriter, a *Answer) (*http.Response, error) {
	if err := writeRequest(&c.w, r); err != nil {
		return nil, err
	}
	if err := c.ask(); err != nil {
		return nil, err
	}
	for {
		answer, err := a.read(c.r, r)
		switch {
		case err != nil:
			return nil, err
		case answer.StatusCode >= 200:
			return answer, nil
		case answer.StatusCode == http.StatusSwitchingProtocols || answer.StatusCode < 100:
			return nil, errSwitched // nobody asked for it
		}
		header := client.Header()
		maps.Copy(header, answer.Header)
		client.WriteHeader(answer.StatusCode)
		clear(header)
	}
}

// end keeps the connection for the next request, or closes it.
func (c *backendConn) end(keep bool) {
	if c.stop != nil && !c.stop() {
		keep = false
	}
	if c.flush, c.ctx, c.stop = nil, nil, nil; c.w.Cap() > 4<<10 {
		c.w = bytes.Buffer{}
	}
	if c.SetDeadline(time.Time{}); !keep || c.r.Buffered() > 0 || !c.pool.put(c) {
		c.Close()
	}
}
