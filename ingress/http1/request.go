package http1

import (
	"bytes"
	"net/http"
	"strings"

	"golang.org/x/net/http/httpguts"
)

// printable reports whether a text is ASCII without spaces and control characters.
func printable(s string) bool {
	return !strings.ContainsFunc(s, func(c rune) bool { return c <= ' ' || c > '~' })
}

// plainRequest reports whether a request is a GET or HEAD without a body, after which the connection stays as it is.
func plainRequest(r *http.Request) bool {
	return (r.Method == http.MethodGet || r.Method == http.MethodHead) && r.ContentLength == 0 && !r.Close &&
		plainHost(r.Host) && plainHeader(r.Header) && r.Header["Content-Length"] == nil && r.Header["Expect"] == nil
}

// plainHost reports whether a host is valid, has no IPv6 zone, and is no longer than a domain name with a port.
func plainHost(host string) bool {
	const longest = 253 + len(".:65535")
	return host != "" && len(host) <= longest && httpguts.ValidHostHeader(host) && !strings.Contains(host, "%")
}

// notCopied are the headers that http.Request.Write takes from other fields, or puts first.
var notCopied = map[string]bool{"Host": true, "User-Agent": true, "Trailer": true}

// writeRequest writes the same bytes as r.Write.
func writeRequest(w *bytes.Buffer, r *http.Request) error {
	path, query, agent := r.URL.EscapedPath(), r.URL.RawQuery, r.Header["User-Agent"]
	if !plainRequest(r) || r.Body != nil || r.URL.Opaque != "" || !strings.HasPrefix(path, "/") || !printable(query) ||
		len(agent) == 0 || !httpguts.ValidHeaderFieldValue(agent[0]) {
		return r.Write(w)
	}
	write := func(parts ...string) {
		for _, s := range parts {
			w.WriteString(s)
		}
	}
	if write(r.Method, " ", path); query != "" || r.URL.ForceQuery {
		write("?", query)
	}
	if write(" HTTP/1.1\r\nHost: ", r.Host, "\r\n"); agent[0] != "" {
		write("User-Agent: ", strings.Trim(agent[0], " \t"), "\r\n")
	}
	r.Header.WriteSubset(w, notCopied)
	write("\r\n")
	return nil
}
