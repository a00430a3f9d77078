package dns

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"nodenet/dns/plugin"
	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/spec"
)

// nearby are the clients that blocks with `cluster`, `forward` or `secondary` answer: see package access. Anyone else
// would learn private names, and could use the server to attack others. An `acl` that allows a client admits it too.
// Blocks that only have zones of their own answer everybody.
type nearby struct {
	// prefixes are answered in the receive loop; nil: everybody is. Internal networks, guests, devices and nodes need the chain.
	prefixes atomic.Pointer[[]netip.Prefix]
	clients  atomic.Pointer[access.Clients]

	mu  sync.Mutex
	own []netip.Addr // of this server: the host's processes ask from the address that they ask
}

// updateNearby follows the applied view. With own nil, the server's addresses stay.
func (s *Server) updateNearby(own []netip.Addr) {
	if s.opt.Trust == nil {
		return
	}
	n := &s.nearby
	n.mu.Lock()
	defer n.mu.Unlock()
	v := cmp.Or(s.applied.Load(), &state.View{Trust: state.Trust{Closed: true}})
	clients := s.opt.Trust.For(v)
	if own == nil {
		own = n.own
	}
	if clients == n.clients.Load() && slices.Equal(own, n.own) {
		return
	}
	chained := append(slices.Clone(clients.Internal), v.DeviceRange)
	for _, g := range clients.Guests {
		chained = append(chained, g.Clients...)
	}
	list := access.Set(clients.Allowed(access.ClusterNames).Prefixes(), chained...).Prefixes()
	for _, a := range own {
		list = append(list, access.Single(a))
	}
	slices.SortStableFunc(list, func(a, b netip.Prefix) int { return a.Bits() - b.Bits() }) // the likely ones first
	n.own = own
	n.clients.Store(clients)
	n.prefixes.Store(&list)
}

// isNear reports whether an address is in one of the prefixes; with nil it always is.
func isNear(prefixes *[]netip.Prefix, a netip.Addr) bool {
	return prefixes == nil || spec.Within(a, *prefixes)
}

// admits reports whether a block answers the client of a query. It sets Query.Confined, Guest and NoCluster.
func (s *Server) admits(b *block, q *plugin.Query) bool {
	a := q.Client.Addr().Unmap().WithZone("")
	if isNear(s.nearby.prefixes.Load(), a) || a == q.Local.Addr() || s.isDevice(a) {
		return true
	}
	if spec.Within(a, s.nearby.clients.Load().Internal) {
		if confined, _ := s.clients.Load().confined(a); confined {
			q.Confined = func(ctx context.Context) bool { return s.awaitConfined(ctx, a) }
		}
		return true
	}
	clients := s.nearby.clients.Load()
	if network := clients.GuestOf(a); network != "" {
		if !clients.Allows(a, access.ClusterNames) || !s.clients.Load().attached(a) {
			q.Guest = network
		}
		return true
	}
	if !b.private || b.allows(q) {
		return true
	}
	if s.opt.Trust.OnNewSubnet(a) {
		s.updateNearby(nil)
	}
	clients = s.nearby.clients.Load()
	q.NoCluster = !clients.Allows(a, access.ClusterNames)
	return clients.Allows(a, access.Recursion)
}

// attached reports whether an address is that of a workload, and not of a machine that only has a lease.
func (c *clientIndex) attached(a netip.Addr) bool {
	return c != nil && slices.ContainsFunc(c.shards[shardOf(a)][a].of, func(e *state.EndpointView) bool { return !e.Lease })
}

// confined reports whether the client at an address of an internal network has no other kind of network. That is not
// certain until its runtime has described a container.
func (c *clientIndex) confined(a netip.Addr) (confined, certain bool) {
	certain = true
	for _, e := range c.shards[shardOf(a)][a].of {
		certain = certain && !e.Pending()
		for i := range c.view.Interfaces(e.Owner, spec.AttachmentID(e.ID)) {
			if n := c.view.Network(i.Network); n != nil && !n.Internal || i.Container != nil && i.Container.Uplink {
				return false, true
			}
		}
	}
	return true, certain
}

// awaitConfined delays the first queries of a container until its networks are known.
func (s *Server) awaitConfined(ctx context.Context, a netip.Addr) bool {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second) // less than Docker's resolver waits
	defer cancel()
	for {
		clients := s.clients.Load()
		if confined, certain := clients.confined(a); certain || s.loop.Wait(ctx, clients.view.Rev+1) != nil {
			return confined
		}
	}
}
