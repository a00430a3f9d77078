package state

import (
	"net/netip"
	"slices"
)

// NodeName gives the name of a node, or a part of its ID where the view has no
// name for it.
func (v *View) NodeName(id NodeID) string {
	if nv := v.NodeByID(id); nv != nil && nv.Name != "" {
		return nv.Name
	}
	return id.Short()
}

// BackendAt returns the backend of a key "<namespace>/<service>/<backend>",
// which Admin and shared Health records have, or nil.
func (v *View) BackendAt(key string) *BackendOf {
	service, backend := SplitBackendKey(key)
	s := v.Service(service)
	if s == nil {
		return nil
	}
	if i := slices.IndexFunc(s.Backends, func(b BackendOf) bool { return b.Key == backend }); i >= 0 {
		return &s.Backends[i]
	}
	return nil
}

// WorkloadAt returns the workload that has an address, as seen from this node,
// or nil. Of several the one that policies apply to has it: the first by owner and
// ID.
func (v *View) WorkloadAt(a netip.Addr) *EndpointView {
	for _, e := range slices.SortedFunc(slices.Values(v.EndpointsAt(a)), byOwner) {
		n := v.Network(e.Network)
		if e.Refused == "" && e.Mode != "host" && (n == nil || !n.Local() || e.Owner == v.Self) {
			return e
		}
	}
	return nil
}

// EndpointsAt returns the endpoints that have an address, sorted by network. It costs a search in each network.
func (v *View) EndpointsAt(a netip.Addr) (out []*EndpointView) {
	on := func(network string, addrs ...netip.Addr) *EndpointView {
		return &EndpointView{Endpoint: &Endpoint{Network: network, Addrs: addrs}}
	}
	for first, ok := seek(v.endpoints, on("")); ok; first, ok = seek(v.endpoints, on(first.Network+"\x00")) {
		network := first.Network
		out = slices.AppendSeq(out, ascend(v.endpoints, on(network, a), func(e *EndpointView) bool {
			return e.Network == network && e.Addrs[0] == a
		}))
		for f := range ascend(v.further, further{a, on(network)}, func(f further) bool { return f.Network == network && f.addr == a }) {
			out = append(out, f.EndpointView)
		}
	}
	return out
}

// AddrsOf returns the addresses of a node: those of its host and of its bridges.
func (v *View) AddrsOf(n *NodeView) []netip.Addr {
	addrs := n.HostAddrs()
	for _, b := range n.Blocks {
		nw, a := v.Network(b.Network), b.Gateway
		switch {
		case nw != nil && nw.OnLAN():
			continue // its bridge has no address there
		case a.IsValid():
		case nw != nil:
			a = nw.GatewayIn(b.Prefix)
		default:
			a = b.Prefix.Masked().Addr().Next()
		}
		if a.IsValid() {
			addrs = append(addrs, a)
		}
	}
	return addrs
}

// OwnEndpoints returns the views of this node's attached endpoints with any of some terms, sorted by ID.
func (sn *Snapshot) OwnEndpoints(terms ...Term) (out []*EndpointView) {
	for _, e := range FindOwn[Endpoint](sn, terms...) {
		if ev := sn.View().Endpoint(sn.self, e.ID); ev != nil {
			out = append(out, ev)
		}
	}
	return out
}

// ServicesWith returns the services of which a declaration or the VIP record has a term, sorted by key. That
// declaration need not be the one that counts.
func (sn *Snapshot) ServicesWith(term Term) (out []*ServiceView) {
	for _, r := range append(sn.tables.find(ID{Kind: KindService}, term), sn.tables.find(ID{Kind: KindVIP}, term)...) {
		if s := sn.View().Service(r.ID.Key); s != nil {
			out = append(out, s)
		}
	}
	slices.SortFunc(out, byServiceKey)
	return slices.Compact(out)
}
