package ingress

import (
	"net/http"
	"strconv"
	"strings"
)

// name adds the headers that tell a backend who the client is, and which host it has asked for.
func (c caller) name(host string, to http.Header) {
	client := c.addr.String()
	node := client
	if c.addr.Is6() {
		node = `"[` + client + `]"` // RFC 7239 section 6
	}
	v := []string{host, c.scheme(), client, "for=" + node + ";host=" + strconv.Quote(host) + ";proto=" + c.scheme()}
	to["X-Forwarded-Host"], to["X-Forwarded-Proto"] = v[0:1:1], v[1:2:2]
	if c.addr.IsValid() {
		to["X-Forwarded-For"], to["X-Real-Ip"], to["Forwarded"] = v[2:3:3], v[2:3:3], v[3:4:4]
	}
}

// isForwarding reports whether a header tells a backend who the client is, or what it has asked for.
// What a client writes there is not passed on, nor what some servers take for the same
// (CGI turns hyphens into underscores).
func isForwarding(name string) bool {
	if first := name[0] | 0x20; first != 'x' && first != 'f' { // most headers are of no interest
		return false
	}
	switch name = strings.ReplaceAll(strings.ToLower(name), "_", "-"); name {
	case "forwarded", "x-real-ip":
		return true
	case "x-original-url", "x-rewrite-url": // some frameworks take them for the path (CVE-2018-14773)
		return true
	}
	return strings.HasPrefix(name, "x-forwarded-")
}
