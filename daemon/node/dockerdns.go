package node

import (
	"net/netip"

	"nodenet/daemon/runtime/dnsstandby"
	"nodenet/daemon/runtime/docker/dnsproxy"
	"nodenet/daemon/runtime/setup"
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
	return &dnsproxy.Node{
		Cluster: n.dns, Keeper: n.keeperOf(dnsstandby.ProxySockets, "docker"), Noted: n.dnsStandby.Wake,
		SetUp:     func() bool { return setup.DockerUses("/", resolver) },
		HandsOver: n.leaveDNS, Former: n.dnsStandby.FormerFacts(),
	}
}
