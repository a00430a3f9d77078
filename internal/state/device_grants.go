package state

import (
	"fmt"
	"net/netip"
	"slices"

	"go4.org/netipx"

	"nodenet/spec"
	"nodenet/spec/word"
)

// DeviceRoute is a LAN of a device, or the internet.
type DeviceRoute struct {
	Exit bool           // it is the internet
	Name string         // as the grant is written
	To   []netip.Prefix // without the cluster's own ranges
	Here bool           // this node forwards such packets to its own interfaces
	// Gateway is the node to which the device's node sends them, by the tunnel of Network. Empty: it needs none, or none is up.
	Gateway NodeID
	Network string
	Problem string // why the grant is not in force
}

// Covers reports whether the route is for an address.
func (r *DeviceRoute) Covers(a netip.Addr) bool { return spec.Within(a, r.To) }

// Addresses that no grant includes, and the further ones that are not the internet (RFC 6890). Clouds serve credentials
// on link-local addresses, and Azure on 168.63.129.16 too.
var (
	unroutable = prefixList("0.0.0.0/8", "127.0.0.0/8", "168.63.129.16/32", "169.254.0.0/16", "192.0.0.0/24", "224.0.0.0/3")
	notPublic  = prefixList("10.0.0.0/8", "100.64.0.0/10", "172.16.0.0/12", "192.168.0.0/16")
)

func prefixList(texts ...string) (out []netip.Prefix) {
	for _, s := range texts {
		out = append(out, netip.MustParsePrefix(s))
	}
	return out
}

// subtract returns the parts of a prefix that are in none of the holes.
func subtract(p netip.Prefix, holes []netip.Prefix) []netip.Prefix {
	var b netipx.IPSetBuilder
	b.AddPrefix(p)
	for _, h := range holes {
		b.RemovePrefix(h)
	}
	set, _ := b.IPSet() // the prefixes are validated
	return set.Prefixes()
}

// deviceRoutes returns the routes of a device that is not cut off.
func (v *View) deviceRoutes(d *Device) (out []DeviceRoute) {
	holes, node := slices.Concat(v.ownRanges(), unroutable), v.NodeByID(d.Node)
	add := func(r DeviceRoute, p netip.Prefix, site Site) {
		r.To, r.Problem = subtract(p, holes), site.Problem
		r.Here = r.Problem == "" && site.Has(v.Self)
		if r.Problem == "" && !site.Has(d.Node) {
			r.Problem = "no node of that site is up"
			for _, n := range slices.Backward(v.gateways(site, p.Addr())) {
				if by := v.Transit(node, n, false); by != nil {
					r.Gateway, r.Network, r.Problem = n.ID, by.Name, ""
				} else if r.Gateway == "" {
					r.Problem = fmt.Sprintf("%s and %s share no encrypted network", node.Name, n.Name)
				}
			}
		}
		out, holes = append(out, r), append(holes, p)
	}
	for _, lan := range d.Grants.LANs {
		site := v.SiteOf(lan.Prefix, string(d.Node))
		if lan.Via != "" {
			site = v.SiteFor(lan.Prefix, LANRef(d.Name, lan))
		}
		add(DeviceRoute{Name: "lan " + lan.String()}, lan.Prefix, site)
	}
	if d.Grants.Exits() {
		holes = append(holes, notPublic...)
		for i := range v.Networks { // a LAN with public addresses is no part of the internet either
			holes = append(holes, v.Networks[i].Ranges()...)
		}
		site := Site{Members: []*NodeView{node}}
		if ref := ExitRef(d.Name, d.Grants.ExitNode); ref.Name != "" {
			site = Site{Problem: v.NoNode(ref)}
			if n := v.NodeOf(ref); n != nil && !n.Refused() {
				site = Site{Members: []*NodeView{n}}
			}
		}
		add(DeviceRoute{Exit: true, Name: "exit"}, netip.PrefixFrom(netip.IPv4Unspecified(), 0), site)
	}
	return out
}

// RouteTo returns the device's route for an address, or nil.
func (d *DeviceView) RouteTo(a netip.Addr) *DeviceRoute {
	if i := slices.IndexFunc(d.Routes, func(r DeviceRoute) bool { return r.Covers(a) }); i >= 0 {
		return &d.Routes[i]
	}
	return nil
}

// DeviceAt returns the device with an address, unless it is cut off; else nil.
func (v *View) DeviceAt(a netip.Addr) *DeviceView {
	if !v.DeviceRange.Contains(a) {
		return nil
	}
	if i := slices.IndexFunc(v.Devices, func(d DeviceView) bool { return d.Addr == a && d.Problem == "" }); i >= 0 {
		return &v.Devices[i]
	}
	return nil
}

// NetworkOf returns the network by whose tunnel other nodes reach a device, and on which it reaches the nodes: the first
// of its own, or its transit network, or else any that is open to devices. Nil: there is none.
func (v *View) NetworkOf(d *Device) *NetworkView {
	open := func(n *NetworkView) bool { return n != nil && ClosedToDevices(&n.Network) == "" }
	for _, name := range slices.Concat(d.Networks, []string{d.Transit}) {
		if n := v.Network(name); open(n) {
			return n
		}
	}
	for i := range v.Networks {
		if n := &v.Networks[i]; d.Grants.Any() && open(n) {
			return n
		}
	}
	return nil
}

// NodeAddrFor returns the address at which a device reaches the ports of a node; invalid: there is none.
func (v *View) NodeAddrFor(d *Device, n *NodeView) netip.Addr {
	addrs, by := v.AddrsOf(n), v.NetworkOf(d)
	if i := slices.IndexFunc(addrs, func(a netip.Addr) bool { return by != nil && a.Is4() && by.Has(a) }); i >= 0 {
		return addrs[i]
	}
	return netip.Addr{}
}

// NamesDevice reports whether a route's `client` has a prefix that lies in the range of the devices and contains an
// address. A wider prefix, such as 10.0.0.0/8, was not written for devices. A namespace of Kubernetes grants nothing.
func NamesDevice(r *spec.IngressRoute, devices netip.Prefix, a netip.Addr) bool {
	names := func(p netip.Prefix) bool { return p.Contains(a) && word.Inside(p, devices) }
	return r.Source != spec.FromKubernetes && slices.ContainsFunc(r.Clients, names)
}

// NeedsTunnelFor reports whether a device may use a route, and has to do so inside its tunnel.
func (v *View) NeedsTunnelFor(d *Device, r *spec.IngressRoute) bool {
	if public := !v.Trust.Private(r) && len(r.Clients) == 0; public {
		return d.Grants.Exits() // the addresses of the nodes are no part of its internet
	}
	return d.Grants.Ingress && (len(r.Clients) == 0 || spec.Within(d.Addr, r.Clients)) ||
		d.NamedRoutes && NamesDevice(r, v.DeviceRange, d.Addr)
}

// ReachesIngress reports whether a device may connect to the ingress of its node, which decides on each request.
func (v *View) ReachesIngress(d *Device) bool {
	return d.Grants.Ingress || slices.ContainsFunc(v.Ingress, func(r *spec.IngressRoute) bool { return v.NeedsTunnelFor(d, r) })
}

// ReachesPort reports whether a port of the nodes is granted.
func (d *Device) ReachesPort(proto uint8, port uint16) bool {
	return slices.ContainsFunc(d.Grants.HostPorts, func(p spec.PolicyPort) bool {
		return word.ProtocolNumber(p.Protocol) == proto && p.First <= port && port <= p.Last
	})
}
