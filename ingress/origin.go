package ingress

import (
	"net/http"
	"strconv"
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

// forwarding are the names for isForwarding that do not begin with X-Forwarded-. Some frameworks take the last two for
// the path (CVE-2018-14773).
var forwarding = []string{"Forwarded", "X-Real-IP", "X-Original-URL", "X-Rewrite-URL"}

// isForwarding reports whether a header, in any spelling, tells a backend who the client is, or what it has asked for.
// What a client writes there is not passed on.
func isForwarding(name string) bool {
	if first := name[0] | 0x20; first != 'x' && first != 'f' { // most headers are of no interest
		return false
	}
	const prefix = "X-Forwarded-"
	return hasHeader(forwarding, name) || len(name) >= len(prefix) && sameHeader(name[:len(prefix)], prefix)
}
