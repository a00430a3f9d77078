package http1

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"maps"
	"net/http"
	"net/http/httputil"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/http/httpguts"

	"nodenet/ingress/fields"
)

// ErrRequest is the error for a request that HTTP/1.1 cannot express. HTTP/2 lets such a request in.
var ErrRequest = errors.New("the request's method, target or host is not valid")

// framing are the headers that follow from other fields of a request.
var framing = map[string]bool{"Host": true, "Content-Length": true, "Transfer-Encoding": true, "Trailer": true}

// writeHead writes the request line and the headers. http.Request.Write would escape the target anew, and add a
// User-Agent.
func writeHead(w *bytes.Buffer, r *http.Request, spelling fields.Spelling) error {
	target, host := r.RequestURI, cmp.Or(r.Host, r.URL.Host)
	if target == "" {
		target = r.URL.RequestURI()
	}
	if !httpguts.ValidHeaderFieldName(r.Method) || !httpguts.ValidHostHeader(host) ||
		strings.ContainsFunc(target, func(c rune) bool { return c <= ' ' || c == 0x7f }) {
		return ErrRequest
	}
	write := func(parts ...string) {
		for _, s := range parts {
			w.WriteString(s)
		}
	}
	line := func(name, value string) { write(spelling.Of(name), ": ", value, "\r\n") }
	write(r.Method, " ", target, " HTTP/1.1\r\n")
	line("Host", host)
	names := make([]string, 0, 32)
	for name := range r.Header {
		names = append(names, name)
	}
	slices.Sort(names)
	for _, name := range names {
		for _, value := range r.Header[name] {
			if !framing[name] && httpguts.ValidHeaderFieldName(name) && httpguts.ValidHeaderFieldValue(value) {
				line(name, value)
			}
		}
	}
	switch {
	case r.ContentLength < 0:
		line("Transfer-Encoding", "chunked")
		if names := trailerNames(r); len(names) > 0 {
			line("Trailer", strings.Join(names, ", "))
		}
	case r.ContentLength > 0 || r.Header["Content-Length"] != nil,
		r.Method == http.MethodPost || r.Method == http.MethodPut || r.Method == http.MethodPatch: // or some answer 411
		line("Content-Length", strconv.FormatInt(r.ContentLength, 10))
	}
	write("\r\n")
	return nil
}

// trailerNames lists the trailers that a request announces.
func trailerNames(r *http.Request) []string {
	if len(r.Trailer) == 0 {
		return nil
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(r.Trailer)), func(name string) bool {
		return !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidTrailerHeader(name)
	})
}

// upload sends a request with a body while its answer is awaited: a backend may answer at any time.
type upload struct {
	c    *conn
	turn chan struct{} // has a value while c.w is used or written; a test's clock stands still at a mutex
	done chan struct{}
	err  error       // is set before done is closed
	last atomic.Bool // all of the body has been read
	late atomic.Bool // the answer has ended

	// These belong to the reader of the answer.
	unwanted bool // the client waits for status 100, which has not come
	goesOn   bool // after the answer
}

const (
	// headWait is how long a head waits for the start of its body, so that both need one packet.
	headWait = 5 * time.Millisecond
	// lateWait is how long a backend that has answered may take nothing of the body.
	lateWait = time.Minute
)

// Buffers are those that bodies pass through.
var Buffers = sync.Pool{New: func() any { return new(Buffer) }}

// Buffer is a part of a body.
type Buffer [32 << 10]byte

// beginUpload sends the head in c.w, and the body.
func beginUpload(c *conn, r *http.Request) *upload {
	u := &upload{c: c, turn: make(chan struct{}, 1), done: make(chan struct{}), unwanted: r.Header["Expect"] != nil, goesOn: r.ContentLength > 0}
	body, length, trailer, names := r.Body, r.ContentLength, r.Trailer, trailerNames(r)
	go func() {
		defer close(u.done)
		flushed := make(chan struct{})
		// The next write has this one's error too.
		alone := time.AfterFunc(headWait, func() { defer close(flushed); _ = u.write(nil) })
		if u.err = u.copy(body, length, trailer, names); !alone.Stop() {
			<-flushed
		}
	}()
	return u
}

// copy sends a body of a length, or in chunks with some trailers if the length is negative.
func (u *upload) copy(body io.Reader, length int64, trailer http.Header, names []string) error {
	b := Buffers.Get().(*Buffer)
	defer Buffers.Put(b)
	for sent := int64(0); ; {
		n, err := body.Read(b[:])
		sent += int64(n)
		last := err == io.EOF || sent == length
		if length >= 0 && (sent > length || last && sent < length) {
			err = io.ErrUnexpectedEOF
		}
		if err != nil && err != io.EOF {
			u.c.close() // the backend must not take a part for the whole, nor wait for the rest
			return err
		}
		u.last.Store(last)
		if length >= 0 {
			err = u.write(b[:n])
		} else {
			err = u.writeChunk(b[:n], last, trailer, names)
		}
		if err != nil || last {
			return err
		}
	}
}

// write sends what waits in c.w, and then b.
func (u *upload) write(b []byte) error {
	u.turn <- struct{}{}
	defer func() { <-u.turn }()
	if u.c.w.Len() > 0 {
		u.c.w.Write(b)
		b = u.c.w.Next(u.c.w.Len())
		u.c.w.Reset()
	}
	if len(b) == 0 {
		return nil
	}
	if u.late.Load() {
		_ = u.c.SetWriteDeadline(time.Now().Add(lateWait))
	}
	_, err := u.c.Write(b)
	return err
}

func (u *upload) writeChunk(b []byte, last bool, trailer http.Header, names []string) error {
	u.turn <- struct{}{}
	chunks := httputil.NewChunkedWriter(&u.c.w)
	if _, _ = chunks.Write(b); last { // into memory
		chunks.Close()
		for _, name := range names {
			_ = http.Header{name: trailer[name]}.Write(&u.c.w)
		}
		u.c.w.WriteString("\r\n")
	}
	<-u.turn
	return u.write(nil)
}

// answered takes the final answer, and reports whether the backend will find the end of the request.
func (u *upload) answered(answer *http.Response) bool {
	if u.unwanted { // the backend may take the body for the next request
		return false
	}
	if u.c.to.Owner != (Owner{}) && answer.StatusCode == http.StatusUnauthorized && !answer.Close {
		return u.wait() == nil // the login goes on over both connections
	}
	u.goesOn = u.goesOn && answer.StatusCode < 300
	return true
}

func (u *upload) wait() error {
	<-u.done
	return u.err
}

func (u *upload) ended() bool {
	select {
	case <-u.done:
		return true
	default:
		return false
	}
}

// finish is called after the whole answer, and reports whether the backend has the whole request. A backend that has
// accepted a body of known length gets the rest of it.
func (u *upload) finish(client Client) bool {
	if u.ended() {
		return u.err == nil
	}
	if !u.goesOn && !u.last.Load() || client != nil && client.Flush() != nil {
		return false
	}
	u.late.Store(true)
	_ = u.c.SetWriteDeadline(time.Now().Add(lateWait))
	defer func() { _ = u.c.SetWriteDeadline(time.Time{}) }()
	return u.wait() == nil
}
