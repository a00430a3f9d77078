package dns

import (
	"context"
	"net/netip"
	"slices"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/blocklist"
	"nodenet/internal/access"
)

// Blocklists returns the node's copies of the cluster's lists.
func (s *Server) Blocklists() *blocklist.Lists { return s.lists }

func anyFilters(blocks []*block) bool {
	return slices.ContainsFunc(blocks, func(b *block) bool { return b.has("blocklist") })
}

// ownQuery returns a query on whose behalf the node itself looks names up.
func ownQuery(t *table) *plugin.Query {
	return &plugin.Query{Msg: new(wire.Msg), Client: netip.MustParseAddrPort("127.0.0.1:0"), Proto: "udp", Ask: t.ask}
}

// isInside reports whether an address is trusted, or on a subnet of this node.
func (s *Server) isInside(a netip.Addr) bool {
	c := s.nearby.clients.Load()
	if c == nil {
		return s.opt.Trust != nil // not known yet
	}
	return c.Allows(a, access.Recursion) || isOnLink(c, a)
}

// lookupHost resolves a name for the node itself. It returns nothing after an error.
func (s *Server) lookupHost(ctx context.Context, host string) (addrs []netip.Addr) {
	q := ownQuery(s.live.Load().main)
	for _, qtype := range []uint16{wire.TypeA, wire.TypeAAAA} {
		r, err := q.Lookup(ctx, wire.Fqdn(host), qtype)
		if r == nil || err != nil {
			break
		}
		for _, rr := range r.Answer {
			if a := plugin.AddressOf(rr); a.IsValid() && !a.IsUnspecified() {
				addrs = append(addrs, a)
			}
		}
	}
	return addrs
}
