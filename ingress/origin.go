package ingress

import (
	"net"
	"net/http"
	"strconv"
	"strings"
)

// origin has the headers that tell a backend who the client is. They are made once for all requests of a connection
// that ask for the same host. The zero value is ready for use.
type origin struct {
	host, proto, client, forwarded [1]string
}

// name adds the headers for a request to those of its backend.
func (o *origin) name(r *http.Request, to http.Header) {
	if o.proto[0] == "" || o.host[0] != r.Host {
		if o.host[0], o.proto[0] = r.Host, "http"; r.TLS != nil {
			o.proto[0] = "https"
		}
		client, _, _ := net.SplitHostPort(r.RemoteAddr)
		client, _, _ = strings.Cut(client, "%") // the zone has a meaning on this host alone
		if o.client[0] = client; strings.Contains(client, ":") {
			client = `"[` + client + `]"` // RFC 7239 section 6
		}
		o.forwarded[0] = "for=" + client + ";host=" + strconv.Quote(r.Host) + ";proto=" + o.proto[0]
	}
	to["X-Forwarded-Host"], to["X-Forwarded-Proto"] = o.host[:], o.proto[:]
	if o.client[0] != "" {
		to["X-Forwarded-For"], to["X-Real-Ip"], to["Forwarded"] = o.client[:], o.client[:], o.forwarded[:]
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
