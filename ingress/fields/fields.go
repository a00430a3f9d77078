// Package fields counts the header fields of requests while they arrive, before net/http keeps them in memory.
//
// net/http limits the bytes of a request's headers. But each field costs it about a hundred bytes, however short it is,
// and a handler sees only requests that are complete and that net/http has not refused. Without this package,
// 30 KB on one connection hold 0.6 MB in HTTP/1.1, and 12 MB in HTTP/2.
//
// The package never decides what a request means. It can only end a connection.
package fields

import (
	"errors"
	"io"
)

// Most is the number of fields at which a connection ends. It is generous, because in HTTP/2 each cookie is a field.
const Most = 400

// ErrTooMany is the error of a connection in HTTP/2 that has too many fields or refused requests.
var ErrTooMany = errors.New("too many header fields, or requests that are not valid")

// Reader passes on what a client sends, in HTTP/1.1 or HTTP/2. One goroutine may read at a time.
type Reader struct {
	from    io.Reader
	size    int
	preface int     // how many bytes of the stream are those of the preface; -1: it is HTTP/1
	frames  *frames // nil: not in HTTP/2
	inHead  bool
	head    []byte // see Head
	lines   int    // since the last empty one
	filled  bool   // the current line is not empty
	cr      bool   // … or has at least a carriage return
}

// preface begins a connection in HTTP/2 (RFC 9113 section 3.4).
const preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

// NewReader begins before a request. size is the server's MaxHeaderBytes.
func NewReader(from io.Reader, size int) *Reader {
	return &Reader{from: from, size: size, inHead: true}
}

// InHead tells whether net/http reads the head of a request next. The lines of a body do not count. In HTTP/1, it must
// not be called during a read. In HTTP/2, it has no effect.
func (r *Reader) InHead(yes bool) { r.inHead, r.lines = yes, 0 }

// Head returns the bytes that were read for a request's head in HTTP/1, for Restore. It is called once for each request,
// and the result is valid until the next head is read. A head that has arrived with the request before it is missing.
func (r *Reader) Head() []byte {
	head := r.head
	if r.head = r.head[:0]; cap(head) > keptHead {
		r.head = nil
	}
	return head
}

// keptHead is how many bytes an idle connection keeps for its next head.
const keptHead = 2 << 10

// Read implements io.Reader.
func (r *Reader) Read(b []byte) (int, error) {
	if r.frames == nil && !r.inHead {
		return r.from.Read(b)
	}
	// A read may have brought a head and the lines of its body. If net/http still wants more, it was all head.
	// An endless line then makes net/http answer 431, and close without losing that answer.
	if r.frames == nil && r.lines > Most {
		for i := range b {
			b[i] = 'x'
		}
		return len(b), nil
	}
	n, err := r.from.Read(b)
	rest := b[:n]
	if r.frames == nil {
		r.head = append(r.head, rest...)
	}
	for ; r.frames == nil && len(rest) > 0; rest = rest[1:] {
		r.count(rest[0])
	}
	if r.frames != nil && !r.frames.scan(rest) {
		return 0, ErrTooMany
	}
	return n, err
}

// count takes the next byte of a head in HTTP/1, which may turn out to be the preface.
func (r *Reader) count(c byte) {
	if r.preface < 0 || c != preface[r.preface] {
		r.preface = -1
	} else if r.preface++; r.preface == len(preface) {
		r.frames, r.head = newFrames(r.size), nil
	}
	switch {
	case c == '\n' && r.filled:
		r.lines++
	case c == '\n':
		r.lines = 0
	}
	r.filled, r.cr = c != '\n' && (r.filled || r.cr || c != '\r'), c == '\r'
}
