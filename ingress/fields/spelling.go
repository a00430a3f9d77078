package fields

import (
	"bytes"
	"net/http"
)

// Spelling has the header names of a message that are not written in net/http's canonical form, by that form.
// Capitals have no meaning in HTTP, but some programs know Sec-WebSocket-Key or Content-MD5 in one spelling only, and
// clients of S3 show the names of metadata as they arrive.
type Spelling map[string]string

// Restore compares the headers that net/http has parsed with the head that it has read, in HTTP/1. It returns their
// spelling, and removes the Cache-Control that net/http adds to Pragma. The head may lack its start, and more may
// follow it.
func Restore(h http.Header, head []byte) (s Spelling) {
	var pragma, control bool
	_, head, _ = bytes.Cut(head, []byte("\n"))
	for line := range bytes.Lines(head) {
		name, _, ok := bytes.Cut(line, []byte(":"))
		if !ok && len(bytes.TrimRight(line, "\r\n")) == 0 {
			break
		}
		pragma = pragma || bytes.EqualFold(name, []byte("Pragma"))
		control = control || bytes.EqualFold(name, []byte("Cache-Control"))
		if !ok || h[string(name)] != nil || string(name) == "Host" {
			continue
		}
		as := string(name)
		if canonical := http.CanonicalHeaderKey(as); canonical != as { // it leaves a name that is not valid as it is
			if s == nil {
				s = Spelling{}
			}
			s[canonical] = as
		}
	}
	if pragma && !control {
		delete(h, "Cache-Control")
	}
	return s
}

// Of returns how a canonical name is written.
func (s Spelling) Of(name string) string {
	if as, ok := s[name]; ok {
		return as
	}
	return name
}

// Apply renames the headers of an answer, except those by which net/http's server decides how to send it.
func (s Spelling) Apply(h http.Header) {
	for name, as := range s {
		switch name {
		case "Connection", "Content-Length", "Content-Type", "Date", "Trailer", "Transfer-Encoding":
			continue
		}
		if values, ok := h[name]; ok {
			delete(h, name)
			h[as] = values
		}
	}
}
