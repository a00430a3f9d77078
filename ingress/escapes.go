package ingress

import (
	"net/url"
	"strings"
)

// reserved are the characters whose escapes mean something else than they do (RFC 3986 section 2.2).
const reserved = ":/?#[]@!$&'()*+,;=%"

// evadedByEscape returns a protected route that a request has missed only because its path was decoded, or nil. For a
// backend, /public%2Fx may be a name beside /public/, and not below it.
func (t *table) evadedByEscape(found *route, host string, u *url.URL) *route {
	if u.RawPath == "" && !strings.ContainsAny(u.Path, "!'()*[]") { // net/url keeps no RawPath for their escapes
		return nil
	}
	literal, ok := cleanPath(unescapeUnreserved(rawPath(u)))
	if !ok { // routedPath has judged it
		return nil
	}
	switch r := t.find(host, literal); {
	case r == found:
	case r == nil && found.Named: // a router of Traefik that has no route may protect the path
		return found
	case r != nil && (r.guardedFrom(found) || found.Named && found.AllowHTTP && !r.AllowHTTP):
		return r
	}
	return nil
}

func unescapeUnreserved(raw string) string {
	var b strings.Builder
	for i := 0; i < len(raw); i++ {
		if raw[i] == '%' {
			if c, err := url.PathUnescape(raw[i:min(i+3, len(raw))]); err == nil && !strings.Contains(reserved, c) {
				b.WriteString(c)
				i += 2
				continue
			}
		}
		b.WriteByte(raw[i])
	}
	return b.String()
}
