package ingress

import (
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"nodenet/internal/base/uptime"
)

// A client may pause a download or an upload for any time, so no request has a deadline. The server only notes since
// when it waits, and closes stalled connections when it runs short of something: see conns.

const (
	// stalledAfter is how long the server must have waited for a client to count it as stalled.
	stalledAfter = 10 * time.Second
	// unwantedWait is how long a client has for a body that no backend gets.
	unwantedWait = 2 * time.Minute
)

// wait is a read or write that only the client can end. The zero value is none. It is safe for concurrent use.
type wait struct{ began atomic.Int64 }

func (w *wait) begin() { w.began.Store(uptime.Stamp(time.Now())) }
func (w *wait) end()   { w.began.Store(0) }

// waits are those of a connection, or of a stream in HTTP/2.
type waits struct{ reading, writing wait }

// stalled returns for how long the longer one has lasted, or 0 if that is less than stalledAfter.
func (w *waits) stalled(now time.Time) (longest time.Duration) {
	for _, began := range [...]int64{w.reading.began.Load(), w.writing.began.Load()} {
		if d := time.Duration(uptime.Stamp(now) - began); began != 0 && d >= stalledAfter {
			longest = max(longest, d)
		}
	}
	return longest
}

// stallGuard is the answer to a request, and notes when the request waits for its client.
type stallGuard struct {
	http.ResponseWriter
	conn  *decrypted // in HTTP/1; otherwise nil
	last  bool       // the connection ends after the answer
	body  guardedBody
	waits *waits // of its stream, or in HTTP/1 of its connection

	mu    sync.Mutex
	ended bool // the handler has returned, and must leave the ResponseWriter alone
}

// guardStalls begins to watch a request. The handler calls end before it returns.
func guardStalls(w http.ResponseWriter, r *http.Request) *stallGuard {
	http.NewResponseController(w).SetWriteDeadline(time.Time{})
	switch {
	case r.ContentLength == 0:
	case r.ProtoMajor == 1: // net/http reads the body even before it sends a refusal
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(unwantedWait))
	default:
		http.NewResponseController(w).SetReadDeadline(time.Time{})
	}
	// A proxy in front may see another end of a request with both a length and chunks, or with chunks in HTTP/1.0.
	// RFC 9112 section 6.1 wants the connection closed then. net/http has dropped the header that would tell.
	g := &stallGuard{ResponseWriter: w, last: len(r.TransferEncoding) > 0 || !r.ProtoAtLeast(1, 1)}
	c := connOf(r)
	g.waits = c.waitsOf(r)
	if r.ProtoMajor == 1 {
		g.conn = c
	}
	return g
}

// WriteHeader implements http.ResponseWriter.
func (g *stallGuard) WriteHeader(status int) {
	if g.conn != nil {
		// net/http would wait for the rest of the body before it sends the answer, and take it from the backend.
		if status >= 200 && g.conn.uploads && !g.body.whole.Load() {
			g.last = true
		}
		g.conn.answerSpelling.Apply(g.Header())
	}
	if status < 200 {
		g.waits.writing.begin()
		defer g.waits.writing.end()
	} else if g.last {
		g.Header().Set("Connection", "close")
	}
	g.ResponseWriter.WriteHeader(status)
}

// end leaves the rest of the answer to net/http, which has buffered it.
func (g *stallGuard) end(r *http.Request) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ended = true
	unread := g.body.ReadCloser != nil && !g.body.whole.Load()
	if g.conn == nil {
		g.waits.writing.begin()                               // until the stream is closed
		if unread && g.body.taken.Load() != r.ContentLength { // a reader may stop at that length
			connOf(r).respondsEarly()
		}
		return
	}
	g.conn.unread.Store(unread)
	if !unread {
		return
	}
	_ = http.NewResponseController(g.ResponseWriter).SetReadDeadline(time.Now().Add(unwantedWait))
	if g.last && g.conn.uploads {
		g.conn.abandoned.Store(true) // net/http would lift the deadline of a read that it interrupts
	}
}

// wantBody lifts the deadline of the request's body, from any goroutine.
func (g *stallGuard) wantBody() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.ended && g.conn != nil {
		_ = http.NewResponseController(g.ResponseWriter).SetReadDeadline(time.Time{})
	}
}

// Write implements http.ResponseWriter.
func (g *stallGuard) Write(b []byte) (int, error) {
	if g.conn == nil { // flow control blocks a stream while its socket is idle
		g.waits.writing.begin()
		defer g.waits.writing.end()
	}
	return g.ResponseWriter.Write(b)
}

// FlushError is for http.ResponseController.
func (g *stallGuard) FlushError() error {
	if g.conn == nil {
		g.waits.writing.begin()
		defer g.waits.writing.end()
	}
	return http.NewResponseController(g.ResponseWriter).Flush()
}

// Unwrap is for http.ResponseController.
func (g *stallGuard) Unwrap() http.ResponseWriter { return g.ResponseWriter }

// guardBody returns the request with a body whose reads are noted. A silent stream of gRPC is not stalled.
func (g *stallGuard) guardBody(r *http.Request) *http.Request {
	if r.ContentLength == 0 || isGRPC(r) {
		return r
	}
	g.body.ReadCloser = r.Body
	g.body.guard = g
	out := *r // net/http looks at the type of its own request's body
	out.Body = &g.body
	return &out
}

type guardedBody struct {
	io.ReadCloser
	guard  *stallGuard
	wanted bool         // it has been read from
	err    error        // of the last read
	whole  atomic.Bool  // it has been read to its end
	taken  atomic.Int64 // bytes so far
}

// Read implements io.Reader.
func (b *guardedBody) Read(p []byte) (n int, _ error) {
	if b.err != nil {
		return 0, b.err
	}
	if !b.wanted {
		b.wanted = true
		b.guard.wantBody()
	}
	b.guard.waits.reading.begin()
	defer b.guard.waits.reading.end()
	n, b.err = b.ReadCloser.Read(p)
	b.taken.Add(int64(n))
	b.whole.Store(b.err == io.EOF)
	return n, b.err
}
