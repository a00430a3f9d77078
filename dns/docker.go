package dns

import (
	"net/netip"
	"regexp"
	"slices"

	"nodenet/internal/state"
	"nodenet/internal/trust"
	"nodenet/spec"
)

// dockerBridge matches the names that Docker gives to its bridges. Swarm's tasks are behind docker_gwbridge.
var dockerBridge = regexp.MustCompile(`^(docker0|docker_gwbridge|br-[0-9a-f]{12})$`)

// dockerSubnets returns the subnets of Docker's bridges.
func dockerSubnets(c *trust.Clients) (list []netip.Prefix) {
	for _, s := range c.Subnets {
		if dockerBridge.MatchString(s.Interface) {
			list = append(list, s.Prefix)
		}
	}
	return list
}

// hostDocker implements plugin.Docker.
type hostDocker struct{ s *Server }

func (d hostDocker) Servers() []netip.AddrPort {
	all := d.s.opt.DockerDNS()
	at := slices.Index(all, netip.AddrPortFrom(d.s.opt.Resolver, defaultPort))
	if at < 0 {
		return nil
	}
	return all[at+1:]
}

func (d hostDocker) OnBridge(client netip.Addr) bool {
	subnets := d.s.nearby.docker.Load()
	return subnets != nil && spec.Within(client, *subnets)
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
