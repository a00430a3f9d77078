package dns

import (
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/internal/state"
)

// hostDocker implements plugin.Docker.
type hostDocker struct{ s *Server }

func (d hostDocker) Servers() []netip.AddrPort {
	all := d.s.opt.DockerDNS()
	at := slices.Index(all, netip.AddrPortFrom(d.s.opt.Resolver, defaultPort))
	if at >= 0 {
		d.s.servesDocker.Store(true)
	}
	if !d.s.servesDocker.Load() {
		return nil
	}
	return all[at+1:]
}

func (d hostDocker) OnBridge(client netip.Addr) bool {
	clients := d.s.nearby.clients.Load()
	return clients != nil && slices.ContainsFunc(clients.Subnets, func(s api.Subnet) bool {
		return s.Prefix.Contains(client) && d.s.opt.DockerBridge(s.Interface)
	})
}

func (d hostDocker) OnNode(client netip.Addr) bool {
	if client == d.s.opt.Resolver {
		return true
	}
	c := d.s.clients.Load()
	return c != nil && slices.ContainsFunc(c.shards[shardOf(client)][client].of, func(e *state.EndpointView) bool {
		return e.Kind == state.EndpointDocker && e.Owner == c.view.Self
	})
}
