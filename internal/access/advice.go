package access

import (
	"net/netip"
	"slices"
)

// DockerSubnet returns the subnet of one of Docker's own networks on this host that has a client's address.
func (c *Clients) DockerSubnet(a netip.Addr) (netip.Prefix, bool) {
	for _, s := range c.Subnets {
		if slices.Contains(c.Docker, s.Interface) && s.Prefix.Contains(a) && !slices.Contains(c.Own, a) {
			return s.Prefix, true
		}
	}
	return netip.Prefix{}, false
}

// TrustCommand returns the command that admits a client. For a container it names the whole network, because Docker
// reassigns addresses, and the node, because the others have the same subnets.
func (c *Clients) TrustCommand(a netip.Addr) string {
	if subnet, ok := c.DockerSubnet(a); ok {
		return "nodectl trust add " + subnet.String() + " --on " + c.node
	}
	return "nodectl trust add " + a.String()
}
