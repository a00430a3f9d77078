package plugin

import (
	"context"
	"net/netip"

	wire "github.com/miekg/dns"
)

// Route selects the upstreams that a resolv.conf stands for. They may have different names, so each route has its own
// entries in a cache.
type Route uint8

const (
	// RouteDefault has the servers of the file.
	RouteDefault Route = iota
	// RouteDocker is that of Docker's containers. They resolve what they would without this server.
	RouteDocker
	// RouteDirect has the servers behind systemd-resolved in place of its stub.
	RouteDirect
	// RouteClient has the client's own resolver. Its responses are for that client alone, so they are not cached.
	RouteClient
)

// ClientResolver is the resolver that a client would use without this server, such as Docker's in a container.
type ClientResolver struct {
	// Exchange returns its response, or SERVFAIL. The message belongs to the caller.
	Exchange func(context.Context, *wire.Msg) *wire.Msg
	// Exclusive says that it replaces all upstreams, and not only those of the host's resolv.conf.
	Exclusive bool
	// IsNode says that it forwards to this server, so the server's own upstreams apply.
	IsNode bool
	// Guards reports whether the client keeps its queries from leaving directly, by a VPN or a kill switch. Then it
	// replaces all upstreams too. It costs a few system calls, and may be nil.
	Guards func() bool
}

// IsGuarded reports whether a query may leave only by the client's own resolver.
func (q *Query) IsGuarded() bool {
	return q.Resolver != nil && q.Resolver.Guards != nil && q.Resolver.Guards()
}

// Router is a plugin that chooses the route of a client. local is the address that the client queries.
type Router interface {
	// ReadsHost reports whether it has routes at all.
	ReadsHost() bool
	Route(client, local netip.Addr) Route
	// Diverts reports whether the client's route has other upstreams than the default one.
	Diverts(client, local netip.Addr) bool
}

// Docker describes the Docker of this host.
type Docker interface {
	// Servers returns those that its configuration lists after this server.
	Servers() []netip.AddrPort
	// OnBridge reports whether a client is on one of Docker's own bridges.
	OnBridge(client netip.Addr) bool
	// OnNode reports whether a client may be its container on a network of the cluster, or on the host's network.
	OnNode(client netip.Addr) bool
}
