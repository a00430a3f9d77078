package drain

import (
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// A connection depends on the node that translated its first packet, also after a router has moved it: the other nodes
// pass its segments on. So the drained node's own conntrack table has all connections that its end would cut.

// fate is what a drain does with a destination of outside clients.
type fate int

const (
	stays     fate = iota // no other node can take it
	floats                // another node holds the floating IP
	withdrawn             // other nodes announce the route
	static                // the operator has to remove the next hop
	direct                // clients choose the node's own address
)

// nodePorts names the destinations with the fate direct.
const nodePorts = "node ports"

// inbound has the destinations by which clients may enter through a drained node.
type inbound struct {
	v      *state.View
	node   *state.NodeView
	own    []netip.Addr
	fates  map[netip.Prefix]fate
	ranges []netip.Prefix // of services
}

func inboundOf(v *state.View, n *state.NodeView) *inbound {
	in := &inbound{v: v, node: n, own: n.HostAddrs(), fates: map[netip.Prefix]fate{}}
	replaces := func(o *state.NodeView) bool { return !o.Left && o.Responds() && state.DrainedLast(o, n) < 0 }
	for _, p := range []netip.Prefix{n.ServiceRange, n.ServiceRange6} {
		if !p.IsValid() {
			continue
		}
		in.ranges = append(in.ranges, p)
		if len(v.Ranked("", replaces)) > 0 {
			in.fates[p] = static
		}
	}
	for _, a := range placement.Attracted(v, n) {
		switch {
		case a.Kind == placement.AttractsPods: // only the node's own workloads need these
		case a.Active, a.Method == placement.ByStatic && !slices.ContainsFunc(a.Address.Candidates, replaces):
			in.fates[a.Prefix] = stays
		case a.Method == placement.ByStatic:
			in.fates[a.Prefix] = static
		case a.Method == placement.ByBGP || a.Address == nil:
			in.fates[a.Prefix] = withdrawn
		case len(a.Nodes) > 0:
			in.fates[a.Prefix] = floats
		}
	}
	return in
}

// classify names the destination of a translated connection. The fate is stays if the drain leaves it alone.
func (in *inbound) classify(client netip.Addr, dst, backend netip.AddrPort) (string, fate) {
	to := netip.PrefixFrom(dst.Addr(), dst.Addr().BitLen())
	if i := slices.IndexFunc(in.ranges, to.Overlaps); i >= 0 {
		to = in.ranges[i]
	}
	f, known := in.fates[to]
	e := in.v.WorkloadAt(backend.Addr())
	// A backend of the node is a duty of its own. If it is kept, new connections to it may never stop.
	here := e != nil && e.Owner == in.node.ID
	switch {
	case f != floats && !in.isOutside(client), f == static && here:
	case known:
		return spec.Text(to), f
	case slices.Contains(in.own, dst.Addr()) && !here && !slices.Contains(in.own, backend.Addr()):
		return nodePorts, direct
	}
	return "", stays
}

// isOutside reports whether a client could enter by another node. The node itself, its workloads and its devices cannot.
func (in *inbound) isOutside(client netip.Addr) bool {
	if e := in.v.WorkloadAt(client); e != nil && !e.Lease {
		return false
	}
	for i := range in.v.Networks {
		if nw := &in.v.Networks[i]; !nw.OnLAN() && spec.Within(client, nw.Ranges()) {
			return false
		}
	}
	return client.IsGlobalUnicast() && !slices.Contains(in.own, client) && !spec.Within(client, in.ranges) &&
		!in.v.DeviceRange.Contains(client)
}

// kept returns the prefixes that no other node can take.
func (in *inbound) kept() (list []api.Duty) {
	for p, f := range in.fates {
		if f == stays {
			list = append(list, api.Duty{Kind: "address", Name: spec.Text(p), Detail: "no other node can take it" + in.cause(p)})
		}
	}
	return list
}

// cause names a node that would take a prefix if its provider program worked.
func (in *inbound) cause(p netip.Prefix) string {
	for i := range in.v.Nodes {
		n := &in.v.Nodes[i]
		if slices.ContainsFunc(n.Provider, func(c state.ProviderClaim) bool { return c.Failed && c.Prefix.Overlaps(p) }) {
			return ": the provider program fails on " + n.Name
		}
	}
	return ""
}

// advise adds what only the operator can move. unawaited are the connections that the node counts, but does not wait for.
func (in *inbound) advise(out *api.NodeDrain, unawaited map[string]int) {
	remove := "remove the next hop " + in.node.Name + " from static routes to it"
	for p, f := range in.fates {
		duty := api.Duty{Kind: "address", Name: spec.Text(p), Detail: remove}
		i := slices.IndexFunc(out.Waiting, func(w api.Duty) bool { return w.Name == duty.Name })
		switch late := unawaited[duty.Name]; {
		case f != static:
		case i >= 0:
			out.Waiting[i].Detail += "; " + remove
		case late > 0:
			duty.Detail = word.Count(late, "connection") + " since the deadline; " + remove
			out.Kept = append(out.Kept, duty)
		case p.IsSingleIP(): // most service ranges are not routed
			out.Manual = append(out.Manual, duty)
		}
	}
	if count := unawaited[nodePorts]; count > 0 {
		out.Manual = append(out.Manual, api.Duty{Kind: "node", Name: in.node.Name, Detail: word.Count(count, "connection") +
			" by its own address to backends elsewhere: take it out of DNS or your load balancer"})
	}
}
