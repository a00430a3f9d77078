package http1

import (
	"bufio"
	"io"
	"net/http"
	"strconv"
	"strings"

	"golang.org/x/net/http/httpguts"
)

// Answer is the memory for one answer of a backend at a time, its strings included. The zero value is ready for use.
type Answer struct {
	response http.Response
	head     head
	sized    sizedBody
	body     answerBody
}

// read returns the next answer in a stream.
func (a *Answer) read(from *bufio.Reader, r *http.Request) (*http.Response, error) {
	if _, err := from.Peek(1); err != nil {
		return nil, err
	}
	b, _ := from.Peek(from.Buffered())
	n := a.parse(b, r)
	if n == 0 {
		return http.ReadResponse(from, r)
	}
	from.Discard(n)
	if a.response.ContentLength > 0 && r.Method != http.MethodHead {
		a.sized = sizedBody{from, a.response.ContentLength}
		a.response.Body = &a.sized
	}
	return &a.response, nil
}

// parse returns the length of the plain head at the start of b, or 0.
func (a *Answer) parse(b []byte, r *http.Request) int {
	a.head.brief = true
	n := a.head.parse(b)
	if n == 0 || !plainHeader(a.head.header) {
		return 0
	}
	proto, text, _ := strings.Cut(a.head.start, " ")
	code, _, _ := strings.Cut(text, " ")
	status, _ := strconv.Atoi(code)
	if proto != "HTTP/1.1" || len(code) != 3 || status < 200 || !httpguts.ValidHeaderFieldValue(text) {
		return 0
	}
	length, ok := contentLength(a.head.header)
	switch {
	case !ok && (hasBody(status) || a.head.header["Content-Length"] != nil || r.Method == http.MethodHead):
		return 0
	case !hasBody(status) && r.Method != http.MethodHead:
		length = 0
	}
	a.response = http.Response{Status: text, StatusCode: status, Proto: proto, ProtoMajor: 1, ProtoMinor: 1,
		Header: a.head.header, ContentLength: length, Body: http.NoBody, Request: r}
	return n
}

// contentLength is false unless there is exactly one valid length.
func contentLength(h http.Header) (int64, bool) {
	if v := h["Content-Length"]; len(v) == 1 {
		if n, err := strconv.ParseUint(v[0], 10, 63); err == nil {
			return int64(n), true
		}
	}
	return 0, false
}

// hasBody reports whether an answer with a status can have a body (RFC 9112 section 6.3).
func hasBody(status int) bool {
	return status >= 200 && status != http.StatusNoContent && status != http.StatusNotModified
}

// sizedBody is a body of known length.
type sizedBody struct {
	from *bufio.Reader
	left int64
}

// Read implements io.Reader. It returns io.EOF with the last bytes, so that the connection is free at once.
func (b *sizedBody) Read(p []byte) (int, error) {
	if b.left == 0 {
		return 0, io.EOF
	}
	n, err := b.from.Read(p[:min(int64(len(p)), b.left)])
	if b.left -= int64(n); b.left == 0 {
		return n, io.EOF
	}
	if err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// Close implements io.Closer.
func (b *sizedBody) Close() error { return nil }

// answerBody returns its connection to the pool at its end.
type answerBody struct {
	from io.Reader
	c    *backendConn // nil after the end
	keep bool
}

// Read implements io.Reader.
func (b *answerBody) Read(p []byte) (int, error) {
	if b.c == nil {
		return 0, http.ErrBodyReadAfterClose
	}
	n, err := b.from.Read(p)
	if err != nil {
		b.end(b.keep && err == io.EOF)
	}
	return n, err
}

// Close implements io.Closer.
func (b *answerBody) Close() error {
	b.end(false)
	return nil
}

func (b *answerBody) end(keep bool) {
	if b.c != nil {
		b.c.end(keep)
		*b = answerBody{}
	}
}
