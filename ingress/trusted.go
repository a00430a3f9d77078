package ingress

import (
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// caller is the client of a request: the other end of the connection, or whom a trusted proxy names.
type caller struct {
	addr    netip.Addr
	secure  bool    // it uses HTTPS
	proxied bool    // the connection is a trusted proxy's, and may carry the requests of many clients
	conn    *client // nil: addr is not that of the other end
}

func (c caller) scheme() string {
	if c.secure {
		return "https"
	}
	return "http"
}

// logged returns the client for the log: with its port, unless the port is a proxy's.
func (c caller) logged(r *http.Request) string {
	if c.proxied {
		return c.addr.String()
	}
	return r.RemoteAddr
}

// callerOf finds the client of a request.
func callerOf(r *http.Request, trusted []netip.Prefix) caller {
	c := caller{addr: clientOf(r.RemoteAddr), secure: r.TLS != nil}
	c.proxied = within(trusted, c.addr)
	if !c.proxied {
		if d := connOf(r); d != nil {
			c.conn = d.client
		}
		return c
	}
	// The first of several proxies is the one that the client has spoken to.
	proto, _, _ := strings.Cut(r.Header.Get("X-Forwarded-Proto"), ",")
	switch strings.ToLower(strings.TrimSpace(proto)) {
	case "https", "wss":
		c.secure = true
	case "http", "ws":
		c.secure = false
	}
	// Each proxy appends the address that it sees. The client can forge the entries before the last untrusted one.
	hops := strings.Split(strings.Join(r.Header["X-Forwarded-For"], ","), ",")
	for _, hop := range slices.Backward(hops) {
		if hop = strings.TrimSpace(hop); hop == "" {
			continue
		}
		c.addr = parseHop(hop)
		if c.addr.IsUnspecified() || !within(trusted, c.addr) {
			break
		}
	}
	return c
}

// parseHop parses an address in X-Forwarded-For, to which some proxies add the port. Anything else, such as
// "unknown", is 0.0.0.0: such a client must not get the rights of the proxy's own address.
func parseHop(s string) netip.Addr {
	if addr, err := netip.ParseAddr(strings.Trim(s, "[]")); err == nil {
		return addr.Unmap().WithZone("")
	}
	if addr := clientOf(s); addr.IsValid() {
		return addr
	}
	return netip.IPv4Unspecified()
}
