package ingress

import (
	"cmp"
	"io"
	"net/netip"
	"slices"
	"sync"

	"nodenet/internal/access"
)

// granted has the running requests of devices. A WebSocket or a download would otherwise outlast its grant, because
// packet rules cannot tell one route from another. The zero value is ready for use.
type granted struct {
	mu   sync.Mutex
	uses map[*deviceUse]struct{}
}

// deviceUse is a request, or a connection that is passed through.
type deviceUse struct {
	device netip.Addr
	route  *route
	conn   io.Closer
}

// ofDevice reports whether a device has the connection.
func (x *exchange) ofDevice() bool {
	return !x.caller.proxied && x.route.devices.Contains(x.caller.addr)
}

// whileGranted closes a device's connection when the device loses the route, until release is called.
func (x *exchange) whileGranted(conn io.Closer) (release func()) {
	g := &x.granted
	use := &deviceUse{x.caller.addr, x.route, conn}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.uses == nil {
		g.uses = map[*deviceUse]struct{}{}
	}
	g.uses[use] = struct{}{}
	if t := x.table.Load(); t.counterpart(x.route) != x.route { // a newer table has come since the request was admitted
		g.check(use, t)
	}
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.uses, use)
	}
}

// recheck closes the connections that a new table does not admit.
func (g *granted) recheck(t *table) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for use := range g.uses {
		g.check(use, t)
	}
}

// check is recheck for one. If the route has ended, its last settings count. The caller holds g.mu.
func (g *granted) check(use *deviceUse, t *table) {
	declared := cmp.Or(t.counterpart(use.route), use.route)
	now := route{IngressRoute: declared.IngressRoute, sources: declared.sources, trusted: access.Set(t.plan.Trusted),
		devices: use.route.devices}
	if slices.Contains(t.plan.Granted, use.device) && now.allows(use.device) {
		return
	}
	delete(g.uses, use)
	go func() { _ = use.conn.Close() }() // TLS may wait until it can send its last message
}
