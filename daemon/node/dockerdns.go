package node

import (
	"net/netip"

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
