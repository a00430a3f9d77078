package dns

import (
	"context"
	"slices"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
)

// A client of a guest LAN sees public names and the zone of its own LAN. Its queries take a chain without the
// directives that have other names. `cluster`, `local`, `search` and `cache` stay, and look at Query.Guest.

// guestChain returns the block's chain for guests. Nil: the block does not exist for them.
func (b *block) guestChain() plugin.Handler {
	switch {
	case !b.private: // it serves everybody
		return b.chain
	case b.replica, !slices.Contains(b.zones, "."):
		return nil
	}
	return plugin.Chain(slices.DeleteFunc(slices.Clone(b.plugins), func(p plugin.Named) bool {
		if f, ok := p.Plugin.(interface{ From() string }); ok {
			return f.From() != "."
		}
		return slices.Contains([]string{"autopath", "transfer", "hosts", "file", "auto", "secondary"}, p.Name)
	}))
}

// showsAll reports whether a guest gets the same responses as a trusted client.
func (b *block) showsAll(q *plugin.Query) bool { return !b.private || b.replica && b.allows(q) }

// chainFor returns the chain that serves the client of a query, or nil.
func (b *block) chainFor(q *plugin.Query) plugin.Handler {
	if q.Guest != "" && !b.showsAll(q) {
		return b.guests
	}
	return b.chain
}

// serveClient runs the chain for the client of a query. To a guest it also denies the names that resolve into a
// trusted private subnet: the upstream may be the home's router.
func (s *Server) serveClient(ctx context.Context, q *query) (*wire.Msg, error) {
	if q.Guest == "" {
		q.Route = q.block.route(&q.Query)
	}
	if s.isDevice(q.Client.Addr().Unmap()) {
		return s.serveDevice(ctx, q)
	}
	if q.Guest == "" {
		return q.block.chain(ctx, &q.Query)
	}
	b := q.table.of(&q.Query)
	if b == nil {
		return nil, nil
	}
	q.block, q.Block = b, b.name
	if b.showsAll(&q.Query) {
		return b.chain(ctx, &q.Query)
	}
	m, err := b.guests(ctx, &q.Query)
	if m != nil && q.Source != "cluster" && slices.ContainsFunc(m.Answer, func(rr wire.RR) bool {
		a := plugin.AddressOf(rr)
		return a.IsPrivate() && isNear(s.nearby.prefixes.Load(), a)
	}) {
		q.Record(plugin.Step{Plugin: q.Source, Decision: "hidden from guests"})
		return plugin.NoSuchName(), nil
	}
	return m, err
}
