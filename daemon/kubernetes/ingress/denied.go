package ingress

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"nodenet/config"
	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/spec"
)

// checkPolicies reports the policies that keep the ingress from the backends of a route.
func (r *routing) checkPolicies(x *spec.IngressRoute, s *state.ServiceView, found *mirror.Problems) {
	d := placement.DenialOf(r.view, x, s)
	switch {
	case d.Closed:
		found.Add(mirror.Refused, "does not serve "+x.Key()+": "+d.TextWith(r.networkPolicyOf), d.Fix())
	case len(d.Nodes) > 0:
		found.Add(mirror.Notice, "cannot use all backends of "+x.Key()+": "+d.TextWith(r.networkPolicyOf), d.Fix())
	}
}

// networkPolicyOf returns the key of the NetworkPolicy that a policy mirrors.
func (w *Router) networkPolicyOf(p *spec.Policy) string {
	for key, np := range w.Policies.Objects {
		if np.Namespace == p.Namespace && mirror.PolicyName(np.Name) == p.Name {
			return key
		}
	}
	return state.NetworkPolicyKey(p)
}

// PoliciesAgainstIngress returns the NetworkPolicies, as NAMESPACE/NAME, that would keep the ingress of a node from a
// backend of a route once all pods are on nodenet's network. A policy of nodenet has its full name instead.
func PoliciesAgainstIngress(v *state.View, route *spec.IngressRoute, pods []*kubeapi.Pod) (names []string) {
	s := v.Service(spec.KeyOf(route.Service))
	if len(v.Policies) == 0 || s == nil || s.Source != spec.FromKubernetes {
		return nil
	}
	moved, service := afterMove(v, s, pods)
	for _, p := range placement.DenialOf(moved, route, service).Policies {
		if p.Source == spec.FromKubernetes {
			names = append(names, state.NetworkPolicyKey(p))
		} else {
			names = append(names, p.FullName())
		}
	}
	return names
}

// afterMove returns a view in which the hosts of all pods are nodes, and the pods of a service are workloads. They
// keep their addresses, which no rule for inbound connections depends on.
func afterMove(v *state.View, s *state.ServiceView, pods []*kubeapi.Pod) (*state.View, *state.ServiceView) {
	network := state.NetworkView{Network: spec.Network{Name: config.DefaultNetwork, Prefix: config.DefaultRanges().Pods}}
	network = *cmp.Or(v.Network(network.Name), &network)
	nodes, nodeOf := nodesAfterMove(v, &network, pods)
	podAt := map[netip.Addr]*kubeapi.Pod{}
	for _, pod := range pods {
		for _, ip := range pod.Status.PodIPs {
			if a, err := netip.ParseAddr(ip.IP); err == nil && !pod.Spec.HostNetwork && !mirror.HasEnded(pod) {
				podAt[a] = pod
			}
		}
	}
	service := *s
	service.Backends = slices.Clone(s.Backends)
	var endpoints []*state.EndpointView
	for i := range service.Backends {
		b := &service.Backends[i]
		pod := podAt[b.Addr]
		if pod == nil {
			continue
		}
		b.Ready = true // the view misses its endpoint, if the old network had the same range
		labels := map[string]string{}
		maps.Copy(labels, pod.Labels)
		maps.DeleteFunc(labels, func(label, _ string) bool { return mirror.IsReserved(label) })
		labels[spec.LabelPod] = spec.PodKnown
		endpoints = append(endpoints, &state.EndpointView{Owner: nodeOf[pod.Status.HostIP], Endpoint: &state.Endpoint{
			ID: b.Addr.String(), Kind: state.EndpointCNI, Network: network.Name, Addrs: []netip.Addr{b.Addr},
			Namespace: pod.Namespace, Labels: labels, Ports: mirror.NamedPorts(pod)}})
	}
	moved := state.View{Nodes: nodes, Networks: []state.NetworkView{network}, Policies: v.Policies}
	return state.NewView(moved, endpoints, nil), &service
}

// nodesAfterMove returns the members and the hosts of pods, and the node for each hostIP. A host with pods will
// connect from the gateway of a block. If it has none yet, the network's first address stands in.
func nodesAfterMove(v *state.View, network *state.NetworkView,
	pods []*kubeapi.Pod) ([]state.NodeView, map[string]state.NodeID) {
	nodes := slices.Clone(v.Nodes)
	nodeOf := map[string]state.NodeID{}
	for _, pod := range pods {
		hostIP := pod.Status.HostIP
		addr, err := netip.ParseAddr(hostIP)
		if err != nil || nodeOf[hostIP] != "" {
			continue
		}
		i := slices.IndexFunc(nodes, func(n state.NodeView) bool { return slices.Contains(n.HostAddrs(), addr) })
		if i < 0 {
			i = len(nodes)
			nodes = append(nodes, state.NodeView{ID: state.NodeID(hostIP), Node: state.Node{Name: hostIP, Advertise: addr}})
		}
		n := &nodes[i]
		n.Verdict = state.Verdict{}
		if !slices.ContainsFunc(n.Blocks, func(b state.Block) bool { return b.Network == network.Name }) {
			n.Blocks = []state.Block{{Network: network.Name, Prefix: network.Prefix}}
		}
		nodeOf[hostIP] = n.ID
	}
	return nodes, nodeOf
}

// PoliciesAgainst returns the policies that would keep the ingress from the pods of an Ingress that is served, before
// those have moved to nodenet's network.
func (w *Router) PoliciesAgainst(v *state.View, ing *kubeapi.Ingress, pods []*kubeapi.Pod) (policies []string) {
	for _, x := range w.routesAlone(ing, w.ClassOf(ing)) {
		policies = append(policies, PoliciesAgainstIngress(v, x.IngressRoute, pods)...)
	}
	return slices.Compact(mirror.Sorted(policies))
}
