package cluster

import (
	"net/netip"
	"slices"
	"strings"

	"nodenet/dns/plugin"
	"nodenet/internal/state"
)

// tasks returns the node of tasks.NAME.NS.svc.ZONE, or nil. As in Docker Swarm, it has the addresses of the members of a
// service, or else of the workloads with that name. Few clusters use it, so it is derived for each query.
func (z *zone) tasks(origin, name string) *node {
	rest, ok := strings.CutPrefix(name, plugin.Tasks)
	if !ok || z.opt.noEndpoints || !slices.Contains(z.opt.forward, origin) {
		return nil
	}
	label, rest, _ := strings.Cut(rest, ".")
	namespace, rest, _ := strings.Cut(rest, ".")
	if rest != plugin.Under("svc", origin) || !z.opt.exposes(namespace) || z.hasOther(origin, plugin.Tasks+label) {
		return nil
	}
	s := z.service(namespace, label)
	if s == nil {
		return z.workload(origin, name[len(plugin.Tasks):])
	}
	var records nameChange
	var last netip.Addr // backends are sorted by address
	for i := range s.Backends {
		if be := &s.Backends[i]; be.Addr != last && z.isMember(be) {
			qtype, data := addressData(be.Addr)
			records.ops = append(records.ops, op{qtype: qtype, layer: layerDerived, n: 1, data: data})
			last = be.Addr
		}
	}
	return records.node(name, nil)
}

// hasOther reports whether a short name exists further down a search path, where the name of the tasks would hide it.
func (z *zone) hasOther(origin, short string) bool {
	inNamespace := plugin.Under(short+".svc", origin)
	return z.names.get(inNamespace) != nil || z.workload(origin, inNamespace) != nil ||
		z.names.get(plugin.Under(short, origin)) != nil || z.names.get(short+".") != nil || z.wildcard(short+".") != nil
}

// service returns the service with these labels, or nil.
func (z *zone) service(namespace, label string) *state.ServiceView {
	if !z.odd {
		return z.view.Service(namespace + "/" + label)
	}
	for s := range z.view.Services() {
		if plugin.Label(s.Namespace) == namespace && plugin.Label(s.Name) == label {
			return s
		}
	}
	return nil
}

// isMember reports whether peers should find a backend. A workload need not be ready, because it may be waiting for
// them. It must be on a live node, and reachable from this one.
func (z *zone) isMember(be *state.BackendOf) bool {
	if be.Ready || be.Draining {
		return true
	}
	e, node := z.view.Endpoint(be.Node, be.Endpoint), z.view.NodeByID(be.Node)
	if e == nil || node == nil || !node.Serving() || e.Refused != "" {
		return false
	}
	network := z.view.Network(e.Network)
	return e.Owner == z.view.Self || network != nil && !network.Local()
}
