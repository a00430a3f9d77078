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
	for e := range v.byOwner.all() {
		elsewhere := func(n NetworkView) bool { return n.Name == e.Network && n.Local() && e.Owner != v.Self }
		if e.Refused == "" && e.Mode != "host" && slices.Contains(e.Addrs, a) &&
			!slices.ContainsFunc(v.Networks, elsewhere) {
			return e
		}
	}
	return nil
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
