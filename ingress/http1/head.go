// Package http1 has the connections to backends in HTTP/1.1.
package http1

import (
	"bytes"
	"net/http"
	"net/textproto"
	"strings"
	"unsafe"

	"golang.org/x/net/http/httpguts"
)

// mostLines limits the header lines of a plain message, and thus the memory of an idle connection.
const mostLines = 64

// head is the start line and the headers of the latest message. Most lines of the next message on a connection are
// the same, and need neither new strings nor another check. The zero value is ready for use.
type head struct {
	start  string // valid until the next message
	header http.Header
	lines  []line
	memory reused // of start
	brief  bool   // the values of headers are valid only until the next message, too
}

// line is a valid header line.
type line struct {
	text, name, value string
	list              [1]string // for the header, whose user may change it
	memory            reused    // of text, in a head that is brief
}

// reused is the memory of one string at a time.
type reused []byte

// hold returns b as a string, which the next call overwrites. Memory that is much too large is given up.
func (m *reused) hold(b []byte) string {
	if cap(*m) > 2*len(b)+256 {
		*m = nil
	}
	*m = append((*m)[:0], b...)
	return unsafe.String(unsafe.SliceData(*m), len(*m))
}

// parse returns the length of the head at the start of b, or 0 if it is incomplete or not plain.
func (h *head) parse(b []byte) int {
	start, rest, ok := bytes.Cut(b, crlf)
	if !ok {
		return 0
	}
	h.start = h.memory.hold(start)
	if clear(h.header); h.header == nil {
		h.header = http.Header{}
	}
	n := 0
	defer func() { clear(h.lines[n:]); h.lines = h.lines[:n] }()
	for ; ; n++ {
		var text []byte
		if text, rest, ok = bytes.Cut(rest, crlf); !ok || n == mostLines {
			return 0
		}
		if len(text) == 0 {
			return len(b) - len(rest)
		}
		if n == len(h.lines) {
			h.lines = append(h.lines, line{})
		}
		l := &h.lines[n]
		if l.text != string(text) && !l.parse(text, h.brief) {
			return 0
		}
		if l.list[0] = l.value; h.header[l.name] == nil {
			h.header[l.name] = l.list[:]
		} else {
			h.header[l.name] = append(h.header[l.name], l.value)
		}
	}
}

var crlf = []byte("\r\n")

// parse reports whether a line is valid by RFC 9112 section 5, without line folding. If not, the caller drops l.
func (l *line) parse(b []byte, brief bool) bool {
	if brief {
		l.text = l.memory.hold(b)
	} else {
		l.text = string(b)
	}
	name, value, ok := strings.Cut(l.text, ":")
	if !ok || !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
		return false
	}
	if name = textproto.CanonicalMIMEHeaderKey(name); name != l.name {
		l.name = strings.Clone(name) // the key of a map must never change
	}
	l.value = textproto.TrimString(value)
	return true
}

// plainHeader reports whether headers leave the connection as it is and the length to Content-Length. net/http
// adds a header to messages with Pragma.
func plainHeader(h http.Header) bool {
	if c := h["Connection"]; c != nil && (len(c) > 1 || !strings.EqualFold(c[0], "keep-alive")) {
		return false
	}
	return h["Transfer-Encoding"] == nil && h["Upgrade"] == nil && h["Pragma"] == nil
}
