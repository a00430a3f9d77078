package node

import (
	"fmt"
	"net"
	"net/netip"
	"slices"

	"nodenet/daemon/runtime/setup"
	"nodenet/dns/plugin/forward"
	"nodenet/lb/hostfw"
	"nodenet/lb/nft"
	"nodenet/overlay"
)

// containerHost describes this host for the containers on bridges of their own runtimes.
func containerHost(stateDir string, resolver netip.Addr) (h hostfw.Host, _ error) {
	v4, v6, err := overlay.ForwardingOf(stateDir)
	if err != nil {
		return h, err
	}
	h.Forwarding[nft.V4], h.Forwarding[nft.V6] = hostfw.Forwarding(v4), hostfw.Forwarding(v6)
	links, err := net.Interfaces()
	if err != nil {
		return h, fmt.Errorf("list links: %w", err)
	}
	for _, l := range links {
		h.Links = append(h.Links, l.Name)
	}
	h.Resolver, h.NameServers = resolver, slices.Concat(setup.DockerDNS("/"), forward.HostNameservers())
	return h, nil
}
