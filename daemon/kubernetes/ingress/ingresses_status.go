package ingress

import (
	"context"
	"net/netip"
	"slices"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/state"
)

// maxStatusAddrs bounds the nodes in the status of an Ingress.
const maxStatusAddrs = 8

// ingressAddrs returns the ingress's floating IPs, or else addresses of Kubernetes' nodes.
func ingressAddrs(sn *state.Snapshot) []netip.Addr {
	if addrs := sn.View().FloatingAddrs(state.RoleIngress); len(addrs) > 0 {
		return addrs
	}
	return ingressNodeAddrs(sn, func(n *state.NodeView) netip.Addr { return append(n.Translated(), n.Advertise)[0] })
}

// privateIngressAddrs is ingressAddrs for a private class. external-dns publishes the status, and a client that
// connects to a public address may arrive from an untrusted one. So private addresses come first.
func privateIngressAddrs(sn *state.Snapshot) []netip.Addr {
	floating := slices.Clone(sn.View().FloatingAddrs(state.RoleIngress))
	if addrs := slices.DeleteFunc(floating, func(a netip.Addr) bool { return !a.IsPrivate() }); len(addrs) > 0 {
		return addrs
	}
	addrs := ingressNodeAddrs(sn, func(n *state.NodeView) netip.Addr {
		if !n.Advertise.IsPrivate() {
			return netip.Addr{}
		}
		return n.Advertise
	})
	if len(addrs) > 0 {
		return addrs
	}
	return ingressAddrs(sn)
}

// ingressNodeAddrs returns an address of each node of Kubernetes whose ingress has its ports. An invalid one is left out.
func ingressNodeAddrs(sn *state.Snapshot, addrOf func(*state.NodeView) netip.Addr) (addrs []netip.Addr) {
	for id, w := range mirror.Watchers(sn) {
		if n := sn.View().NodeByID(id); w.Ingress && n.Serving() && n.Advertise.IsValid() && addrOf(n).IsValid() {
			addrs = append(addrs, addrOf(n))
		}
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	addrs = slices.Compact(addrs)
	return addrs[:min(len(addrs), maxStatusAddrs)]
}

func (w *Router) setIngressStatus(ing *kubeapi.Ingress, status kubeapi.Status) {
	if slices.Equal(ing.Status.LoadBalancer.Ingress, status.LoadBalancer.Ingress) {
		return
	}
	w.outbox.SetStatus("Ingress "+ing.Key(), func(ctx context.Context, c *kubeapi.Client) error {
		return kubeapi.SetStatus(ctx, c, kubeapi.Ingresses, &ing.Meta, status)
	})
}
