package kubernetes

import (
	"fmt"
	"net/netip"
	"slices"

	"nodenet/config"
	"nodenet/daemon/kubernetes/balancer"
	"nodenet/internal/state"
	"nodenet/spec"
)

// The ingress takes over the address of an old controller, which LoadBalancers may have shared on other ports.

// isIngressPoolAddr reports whether a pool has an address that is a floating IP of the ingress, and not of DNS.
func (a *admission) isIngressPoolAddr(addr netip.Addr) bool {
	return slices.Contains(a.View.FloatingAddrs(state.RoleIngress), addr) &&
		!slices.Contains(a.View.FloatingAddrs(state.RoleDNS), addr) && (a.Pool.Contains(addr) || a.KeepsARP(addr))
}

// rivalBesideIngress names what keeps the Service from sharing a floating IP of the ingress; empty: nothing does.
func (a *admission) rivalBesideIngress(addr netip.Addr) string {
	// A provider may translate the floating IP to a node's own address, whose ports are the host's.
	if n, outside := a.Snapshot.HostAt(addr); n != nil && (outside || !a.isLentTo(n, addr)) {
		return "the node " + n.Name
	}
	// A node whose ingress has yet other ports prefers those to any service.
	web := a.Config.Node.Ingress
	for _, port := range []uint16{config.DefaultHTTP, config.DefaultHTTPS, web.HTTP, web.HTTPS} {
		if a.sharesPort([]spec.ServicePort{{Protocol: "tcp", Port: port}}) {
			return fmt.Sprintf("the ingress with the port %d/tcp", port)
		}
	}
	for _, o := range ownServices(a.Snapshot, state.ByAddr(addr)) {
		if slices.Contains(o.Addresses, addr) && a.sharesPort(o.Ports) {
			return "nodenet's service " + o.FullName()
		}
	}
	return ""
}

// FixPoolAddr returns the advice for a Service that does not get an address of a pool.
func (a *admission) FixPoolAddr(addr netip.Addr, otherwise string) string {
	if !a.isIngressPoolAddr(addr) {
		return otherwise
	}
	return "ask for another address, or to share this one, use free ports and set metallb.io/" + balancer.MetalSharing
}
