package dns

import (
	"context"
	"fmt"
	"net/netip"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
)

// QueryFor answers a message as if a client had sent it to the resolver's address, but with the client's own resolver
// as an upstream. It waits for the first view. A query that a directive drops fails with plugin.ErrDrop.
func (s *Server) QueryFor(ctx context.Context, m *wire.Msg, from netip.AddrPort, tcp bool,
	own *plugin.ClientResolver) (*wire.Msg, error) {
	if err := s.loop.Wait(ctx, 1); err != nil {
		return nil, err
	}
	live := s.live.Load()
	t := live.tables[site{addr: netip.AddrPortFrom(s.opt.Resolver, defaultPort)}]
	if t == nil {
		t = live.main
	}
	proto := "udp"
	if tcp {
		proto = "tcp"
	}
	q := newQuery(t, m, from, proto)
	q.Resolver = own
	packet := s.answerQuery(ctx, q)
	if packet == nil {
		return nil, plugin.ErrDrop
	}
	response := new(wire.Msg)
	if err := response.Unpack(packet); err != nil {
		return nil, fmt.Errorf("unpack own response: %w", err)
	}
	return response, nil
}
