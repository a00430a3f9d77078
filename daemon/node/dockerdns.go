package node

import (
	"context"
	"net/netip"
	"time"

	"nodenet/daemon/controller/rules"
	"nodenet/daemon/runtime/docker/dnsproxy"
	"nodenet/daemon/runtime/setup"
	"nodenet/internal/base/fdstore"
	"nodenet/internal/base/systemd"
)

// dockerDNS returns the servers that Docker gives to containers. A loopback address there is the container's own.
func dockerDNS() (servers []netip.AddrPort) {
	for _, a := range setup.DockerDNS("/") {
		if !a.IsLoopback() && !a.IsUnspecified() {
			servers = append(servers, netip.AddrPortFrom(a.Unmap(), 53))
		}
	}
	return servers
}

// containerDNS connects the DNS proxies of Docker's containers to this node.
func (n *Node) containerDNS() *dnsproxy.Node {
	resolver := n.Config.ServiceRange.DNS
	node := &dnsproxy.Node{
		Query: n.dns.QueryFor,
		SetUp: func() bool { return setup.DockerUses("/", resolver) },
		Fallback: func() netip.Addr {
			if len(rules.FallbackResolvers(n.Store.Snapshot().View())) == 0 {
				return netip.Addr{}
			}
			return resolver
		},
		Restarts: func() bool {
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			defer cancel()
			return !systemd.Stops(ctx, unit)
		},
	}
	if n.sockets != nil {
		node.Keeper = fdstore.New(n.sockets, "docker-", n.Log.With("part", "docker"))
	}
	return node
}
