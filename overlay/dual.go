package overlay

import (
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/overlay/link"
)

// metric6 is the kernel's default metric of IPv6 routes (IP6_RT_PRIO_USER). Plans name
// it, so that observed routes equal planned ones.
const metric6 = 1024

// twinRoute makes the route to the IPv6 part of another node's block from the
// route to the block. By a tunnel the next hop is the link-local address of the
// node's VTEP. A plain route needs an underlay of IPv6: the kernel takes an
// IPv6 next hop for an IPv4 prefix, but no IPv4 next hop for an IPv6 one. A
// network that may use tunnels uses one instead.
func (d *deriver) twinRoute(n *state.NetworkView, node *state.NodeView, r Route, twin netip.Prefix,
	src netip.Addr) (Route, bool) {
	out := r
	out.Prefix, out.Src, out.Metric = twin, src, metric6
	if !twin.IsValid() || !n.Prefix6.IsValid() {
		return out, false
	}
	if r.How == ViaRoutes && r.Via.Is4() {
		if !n.Encapsulates() {
			d.problem(n.Name, node.ID, "give the nodes IPv6 `underlay` addresses, or set `overlay auto` for the network",
				"network %s: no plain route to %s of %s, which has an IPv4 underlay address",
				n.Name, out.Prefix, node.Name)
			return out, false
		}
		out.How, out.Reason = ViaTunnel, "auto: no IPv6 underlay address"
	}
	if out.How == ViaTunnel {
		out.Dev = TunnelName(n.Name)
		out.Via = linkLocal(node.ID)
		out.OnLink = false
	}
	return out, true
}

// node6 plans the IPv6 objects that exist once on a node: a route to the service
// addresses for its own clients, and the resolver's address.
func (d *deriver) node6() {
	for i := range d.p.Links {
		b := &d.p.Links[i]
		src := b.Addr6()
		if !src.IsValid() {
			continue
		}
		if d.l.Resolver6.IsValid() {
			b.Addrs = append(b.Addrs, netip.PrefixFrom(d.l.Resolver6, 128))
		}
		d.vipRoutes(d.l.ServiceRange6, b.Name, src)
		for _, p := range d.v.OtherServiceRanges() {
			if p.Addr().Is6() {
				d.p.Routes = append(d.p.Routes, Route{Prefix: p, Dev: b.Name, Src: src, Metric: metric6})
			}
		}
		return
	}
}

// Serves6 reports whether the plan has the resolver's IPv6 address somewhere.
func (p *Plan) Serves6(resolver netip.Addr) bool {
	return slices.ContainsFunc(p.Links, func(l link.Link) bool {
		return slices.ContainsFunc(l.Addrs, func(a netip.Prefix) bool { return a.Addr() == resolver })
	})
}
