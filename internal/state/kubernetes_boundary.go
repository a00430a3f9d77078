package state

import (
	"net/netip"
	"slices"

	"nodenet/spec"
)

// The rights of a namespace end at Kubernetes: its objects neither take nor publish what other hosts and workloads have.
// The writer checks each object. The view checks what changes while no writer runs, and each host protects its ports.

// KindKubelet: class Owner, key KubernetesKey, value Kubelet.
const KindKubelet Kind = "kubelet"

// Kubelet says that a kubelet runs on a node, which need not be set up for Kubernetes yet.
type Kubelet struct{}

// Validate implements value.
func (*Kubelet) Validate() error { return nil }

// APIServerSlice is the key of the slice that the API servers write. They may run anywhere.
const APIServerSlice = "default/kubernetes/kubernetes"

// RunsKubernetes reports whether a node belongs to Kubernetes.
func (sn *Snapshot) RunsKubernetes(n *NodeView) bool {
	has := func(kind Kind) bool { return sn.Has(ID{Class: Owner, Kind: kind, Owner: n.ID, Key: KubernetesKey}) }
	return has(KindWatcher) || has(KindKubelet)
}

// BesideKubernetes reports whether this node has the objects of a Kubernetes to which it does not belong.
func (sn *Snapshot) BesideKubernetes() bool {
	if sn.Kubernetes().Cluster == "" {
		return false
	}
	self := sn.View().NodeByID(sn.self)
	return self != nil && !sn.RunsKubernetes(self)
}

// HostAt returns the node that has an address, or nil. Of several, as with the bridge docker0, it is one outside
// Kubernetes, unless a node of Kubernetes advertises the address.
func (sn *Snapshot) HostAt(a netip.Addr) (host *NodeView, outside bool) {
	v := sn.View()
	for i := range v.Nodes {
		n := &v.Nodes[i]
		switch {
		case !n.hasAddr(a) && !slices.Contains(n.Translated(), a):
		case !sn.RunsKubernetes(n):
			host = n
			outside = true
		case n.Advertise == a:
			return n, false
		case host == nil:
			host = n
		}
	}
	return host, outside
}

// GatewayOutsideKubernetes returns a node outside Kubernetes through which an address would be reached, or nil. That is
// one on Docker's bridges, on a further LAN of that node, or at its site. Its main LAN in a routed network does not count.
func (sn *Snapshot) GatewayOutsideKubernetes(a netip.Addr) *NodeView {
	v := sn.View()
	at := netip.PrefixFrom(a, a.BitLen())
	var inside, outside []*NodeView
	for i := range v.Nodes {
		n := &v.Nodes[i]
		switch {
		case !n.LANOf(a).IsValid():
		case sn.RunsKubernetes(n):
			inside = append(inside, n)
		case !n.isOnMainLAN(a) || v.SpansSites() && (OfSite(a) || n.behindNAT()):
			outside = append(outside, n)
		}
	}
	for _, n := range outside {
		if !slices.ContainsFunc(inside, func(k *NodeView) bool { return sharesLAN(k, n, at) }) {
			return n
		}
	}
	return nil
}

// isOnMainLAN reports whether an address is on the link that has the node's advertised address, in any of its prefixes.
func (n *NodeView) isOnMainLAN(a netip.Addr) bool {
	i := slices.IndexFunc(n.LANs, func(l LAN) bool { return l.Addr.Addr() == n.Advertise })
	return i >= 0 && slices.ContainsFunc(n.LANs, func(l LAN) bool {
		return Covers(l.Addr, a) && slices.Equal(l.MAC, n.LANs[i].MAC)
	})
}

// PodAt reports whether a pod has an address. If none has, other is the container or VM that has it, or nil.
// Machines with a lease on a LAN are neither.
func (v *View) PodAt(a netip.Addr) (isPod bool, other *EndpointView) {
	for _, e := range v.EndpointsAt(a) {
		switch n := v.Network(e.Network); {
		case e.Mode == spec.ModeHost, e.Kind == EndpointDHCP && (n == nil || n.OnLAN()):
		case e.IsPod():
			return true, nil
		case other == nil:
			other = e
		}
	}
	return false, other
}

// IsForWorkloads reports whether only nodenet's workloads and bridges can have an address.
func (v *View) IsForWorkloads(a netip.Addr) bool {
	for i := range v.Networks {
		if n := &v.Networks[i]; !n.OnLAN() && !n.AddressesOnly && spec.Within(a, n.Ranges()) {
			return true
		}
	}
	return false
}

// OwnServiceOf returns a service of nodenet that names an address as a backend, or nil.
func (v *View) OwnServiceOf(a netip.Addr) *ServiceView {
	for x := range ascend(v.explicit, explicitAt{addr: a}, func(x explicitAt) bool { return x.addr == a }) {
		if s := v.Service(x.service); s != nil && s.Source != spec.FromKubernetes {
			return s
		}
	}
	return nil
}
