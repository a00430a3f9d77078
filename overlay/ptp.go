package overlay

import (
	"net/netip"

	"nodenet/internal/state"
)

// Workloads of a ptp network are isolated ports of its bridge, so that all rules about ports hold
// for them too. The bridge has its address without a subnet, and each workload a host route.

// hostRoutes plans the routes to the workloads of this node.
func (d *deriver) hostRoutes(n *state.NetworkView) {
	dev := n.BridgeName()
	// A runtime may give its containers a subnet nevertheless: the bridge answers for the others in it.
	d.p.Sysctls = append(d.p.Sysctls, Sysctl{Path: "net/ipv4/conf/" + dev + "/proxy_arp_pvlan", Value: "1", Dev: dev})
	for e := range d.v.EndpointsOf(d.l.Self) {
		if e.Network != n.Name || e.HostIf == "" || e.Refused != "" {
			continue
		}
		for _, a := range e.Addrs {
			d.p.Routes = append(d.p.Routes, Route{Prefix: netip.PrefixFrom(a, a.BitLen()), Dev: dev, Network: n.Name})
		}
	}
	if n.Local() {
		d.unreachable(n, n.Prefix)
		return
	}
	for _, s := range n.Subnets() {
		d.unreachable(n, s.Prefix)
	}
}

// unreachable refuses packets to the unused addresses of an own block that is not the subnet of its bridge.
func (d *deriver) unreachable(n *state.NetworkView, block netip.Prefix) {
	d.p.Routes = append(d.p.Routes, Route{Prefix: block.Masked(), Type: Unreachable, Metric: unreachableMetric,
		Network: n.Name})
}
