package ingress

import (
	"net/netip"
	"net/url"
	"strings"
)

// cookieToClient changes the Path of a Set-Cookie header as toClient changes a Location, or browsers would not send
// the cookie back. All other bytes stay, and so do the path / and one that is the route's already.
func (r *route) cookieToClient(cookie string, isOthers func(path string) bool) string {
	to, ok := r.rewritten()
	if !ok {
		return cookie
	}
	parts := strings.Split(cookie, ";") // RFC 6265 section 5.2: quotes do not hide a semicolon
	for i := 1; i < len(parts); i++ {
		name, value, _ := strings.Cut(parts[i], "=")
		path := strings.Trim(value, " \t")
		if !strings.EqualFold(strings.Trim(name, " \t"), "path") || path == "/" {
			continue
		}
		if r.Covers(path) && !r.Covers(to) { // else the service's own paths look like the route's too
			continue
		}
		if seen := r.toClient(path, "", netip.AddrPort{}, url.URL{}, isOthers); !strings.Contains(seen, ";") {
			parts[i] = name + strings.Replace(parts[i][len(name):], path, seen, 1)
		}
	}
	return strings.Join(parts, ";")
}
