package ingress

import (
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// stallWait is how long a client may send nothing of its body, or take nothing of its answer. The timeouts of
// http.Server are for whole requests, and would end long uploads and downloads.
const stallWait = 2 * time.Minute

// past is a deadline that interrupts a read or write.
var past = time.Unix(1, 0)

// stallGuard is the answer to a request, which it ends when the client stalls.
type stallGuard struct {
	http.ResponseWriter
	conn  *decrypted // in HTTP/1; otherwise nil
	last  bool       // the connection ends after the answer
	body  guardedBody
	timer *time.Timer // see writing

	mu    sync.Mutex
	ended bool // the handler has returned, and must leave the ResponseWriter alone
}

// guardStalls begins to watch a request. The handler calls end before it returns.
func guardStalls(w http.ResponseWriter, r *http.Request) *stallGuard {
	http.NewResponseController(w).SetWriteDeadline(time.Time{})
	switch {
	case r.ContentLength == 0:
	case r.ProtoMajor == 1: // net/http reads the body even before it sends a refusal
		http.NewResponseController(w).SetReadDeadline(time.Now().Add(stallWait))
	default:
		http.NewResponseController(w).SetReadDeadline(time.Time{})
	}
	// A proxy in front may see another end of a request with both a length and chunks, or with chunks in HTTP/1.0.
	// RFC 9112 section 6.1 wants the connection closed then. net/http has dropped the header that would tell.
	g := &stallGuard{ResponseWriter: w, last: len(r.TransferEncoding) > 0 || !r.ProtoAtLeast(1, 1)}
	if r.ProtoMajor == 1 {
		g.conn = connOf(r)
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
		defer g.writing().Stop()
	} else if g.last {
		g.Header().Set("Connection", "close")
	}
	g.ResponseWriter.WriteHeader(status)
}

// end limits the time for the rest of the answer, which net/http has buffered.
func (g *stallGuard) end() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ended = true
	if g.conn != nil {
		unread := g.body.ReadCloser != nil && !g.body.whole.Load()
		if g.conn.unread.Store(unread); unread && g.last && g.conn.uploads {
			g.conn.abandoned.Store(true) // net/http would lift the deadline of a read that it interrupts
		}
	}
	http.NewResponseController(g.ResponseWriter).SetWriteDeadline(time.Now().Add(stallWait))
}

// set changes a deadline, from any goroutine.
func (g *stallGuard) set(deadline func(*http.ResponseController, time.Time) error, to time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.ended {
		deadline(http.NewResponseController(g.ResponseWriter), to)
	}
}

// writing returns a timer that interrupts a write. In HTTP/2, a deadline would also end an answer that pauses.
func (g *stallGuard) writing() *time.Timer {
	if g.timer == nil {
		g.timer = time.AfterFunc(stallWait, func() { g.set((*http.ResponseController).SetWriteDeadline, past) })
	} else {
		g.timer.Reset(stallWait)
	}
	return g.timer
}

// Write implements http.ResponseWriter.
func (g *stallGuard) Write(b []byte) (int, error) {
	defer g.writing().Stop()
	return g.ResponseWriter.Write(b)
}

// FlushError is for http.ResponseController.
func (g *stallGuard) FlushError() error {
	defer g.writing().Stop()
	return http.NewResponseController(g.ResponseWriter).Flush()
}

// Unwrap is for http.ResponseController.
func (g *stallGuard) Unwrap() http.ResponseWriter { return g.ResponseWriter }

// guardBody returns the request with a body whose reads have a deadline. Streams of gRPC may pause.
func (g *stallGuard) guardBody(r *http.Request) *http.Request {
	if r.ContentLength == 0 || isGRPC(r) {
		return r
	}
	out := *r // net/http looks at the type of its own request's body
	g.body.ReadCloser, g.body.guard, g.body.stream, out.Body = r.Body, g, r.ProtoMajor > 1, &g.body
	return &out
}

type guardedBody struct {
	io.ReadCloser
	guard  *stallGuard
	stream bool        // of HTTP/2, whose deadline also expires while a slow backend keeps us from reading
	err    error       // after the body's end, the deadline belongs to net/http again
	whole  atomic.Bool // it has been read to its end
}

// Read implements io.Reader.
func (b *guardedBody) Read(p []byte) (n int, _ error) {
	if b.err != nil {
		return 0, b.err
	}
	if b.stream { // each change of a deadline would be a message to the connection's goroutine
		defer time.AfterFunc(stallWait, func() { b.guard.set((*http.ResponseController).SetReadDeadline, past) }).Stop()
	} else {
		b.guard.set((*http.ResponseController).SetReadDeadline, time.Now().Add(stallWait))
	}
	n, b.err = b.ReadCloser.Read(p)
	b.whole.Store(b.err == io.EOF)
	return n, b.err
}
