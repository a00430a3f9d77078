package state

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"nodenet/spec"
)

// RunsOn returns the node that runs the backend, however it was declared; empty: it is outside the cluster.
func (b *BackendOf) RunsOn() NodeID { return cmp.Or(b.Node, b.Host) }

// hostOf returns the node that has an explicit backend's address, for a workload or on the host; empty: none does.
// All nodes get the same result, also on a network that each node has for itself.
func (v *View) hostOf(service string, x *spec.Backend) NodeID {
	if x.Workload.ID != "" {
		if e := v.Workload(x.Workload); e != nil {
			return e.Owner
		}
		return ""
	}
	// Another site may use the same address.
	atSite := func(id NodeID) bool {
		if x.Via == "" || v.sites == sitesOff {
			return true
		}
		site := v.SiteFor(netip.PrefixFrom(x.Addr, x.Addr.BitLen()), BackendRef(service, x.Addr, x.Via))
		return site.Has(id)
	}
	for _, e := range slices.SortedFunc(slices.Values(v.EndpointsAt(x.Addr)), byOwner) {
		if e.Refused == "" && e.Mode != spec.ModeHost && atSite(e.Owner) {
			return e.Owner
		}
	}
	for i := range v.Nodes {
		if n := &v.Nodes[i]; !n.Refused() && n.hasAddr(x.Addr) && atSite(n.ID) {
			return n.ID
		}
	}
	return ""
}

// hasAddr reports whether an address is among HostAddrs.
func (n *Node) hasAddr(a netip.Addr) bool {
	return n.Advertise == a || n.Underlay == a || slices.Contains(n.Addrs, a) ||
		slices.ContainsFunc(n.LANs, func(l LAN) bool { return l.Addr.Addr() == a })
}

// explicitAt is the service of an explicit backend, by the backend's address.
type explicitAt struct {
	addr    netip.Addr
	service string
}

func compareExplicit(a, b explicitAt) int {
	return cmp.Or(a.addr.Compare(b.addr), strings.Compare(a.service, b.service))
}

// indexExplicit replaces the entries of one version of a service by those of the next. Either may be nil.
func (d *derivation) indexExplicit(was, is *ServiceView) {
	for i := 0; was != nil && i < len(was.Backends); i++ {
		if b := &was.Backends[i]; b.Endpoint == "" {
			d.explicit.remove(explicitAt{b.Addr, was.Key()})
		}
	}
	for i := 0; is != nil && i < len(is.Backends); i++ {
		if b := &is.Backends[i]; b.Endpoint == "" {
			d.explicit.put(explicitAt{b.Addr, is.Key()})
		}
	}
}

// markExplicit marks the services that have an explicit backend at one of the addresses.
func (d *derivation) markExplicit(addrs []netip.Addr) {
	if d.explicit.len() == 0 {
		return
	}
	for _, a := range addrs {
		for x := range ascend(d.explicit, explicitAt{addr: a}, func(x explicitAt) bool { return x.addr == a }) {
			d.dirty.services[x.service] = true
		}
	}
}

// markExplicitOn marks the services that have an explicit backend on a node's host. The node may be nil.
func (d *derivation) markExplicitOn(n *NodeView) {
	if n != nil && d.explicit.len() > 0 {
		d.markExplicit(n.HostAddrs())
	}
}
