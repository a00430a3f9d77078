package overlay

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"nodenet/internal/state"
	"nodenet/overlay/host"
	"nodenet/overlay/link"
	"nodenet/spec"
	"nodenet/spec/word"
)

// Local describes this node, where no record does.
type Local struct {
	host.Net
	Self state.NodeID
	// PathMTU is the largest packet that gets from here to a node, in bytes, where
	// that is less than UnderlayMTU. With encryption, both are of packets inside WireGuard.
	PathMTU map[state.NodeID]int
	// VIPBlocks are the assigned parts of the service ranges. Those of IPv4 are routed to lo for the node's own clients.
	// The rest of any range keeps the host's routes, and package lb keeps workloads from using them.
	VIPBlocks    []netip.Prefix
	ServiceRange netip.Prefix
	Resolver     netip.Addr // made local by a route to lo; zero: none
	// The blocks of ServiceRange6 are routed to a bridge with an IPv6 address, and Resolver6 is
	// put there: the kernel rejects packets for an IPv6 route to lo, and sockets
	// need an IPv6 address that an interface has.
	ServiceRange6 netip.Prefix
	Resolver6     netip.Addr
	Marks         uint32     // bits of marks for the way back to clients outside; 0: none
	Advertise     netip.Addr // source towards ServiceRange on a node without a gateway address; zero: Underlay
	// DirectReplies is set while no client needs those return paths.
	DirectReplies bool
	// KernelWireGuard says that the kernel encrypts; else a process does.
	KernelWireGuard bool
	// Declared are the links of the Nodefile.
	Declared []spec.Link
	Guests   []Guest // see Overlay.Guests
}

const (
	defaultMTU = 1500
	maxMTU     = 65535 // of veth and bridge
	minMTU6    = 1280  // of a link that carries IPv6 (RFC 8200 section 5)
	// unreachableMetric is the worst metric: any other route to the same prefix comes first.
	unreachableMetric = min(1<<32-1, math.MaxInt) // package netlink takes a positive int
	// vipMetric lets a route to a VIP block coexist with another program's route for the same prefix.
	vipMetric = link.RouteProtocol
)

// deriver is the state of one Derive.
type deriver struct {
	v *state.View
	l Local
	p *Plan

	nodes  []state.NodeView // to which routes are planned
	endsOf tunnelEnds

	marks map[state.NodeID]state.NodeMark
	ways  map[routeKey]int // places in p.Routes of the ways back by other nodes

	devicesOf map[state.NodeID][]*state.DeviceView
	forwarded map[state.NodeID][]forwarded
}

// Derive computes the plan of node l.Self from a view. It is pure: equal
// arguments give equal plans on every machine.
//
// The view has no two nodes with one address or one block. Routes, neighbours and FDB
// entries of dead nodes stay, because no other node
// can serve their blocks. Nodes that left are absent from the view.
func Derive(v *state.View, l Local) Plan { return derive(v, l, v.Nodes, tunnelEnds{}) }

// tunnelEnds holds the results of deriver.ends, by network.
type tunnelEnds map[string]map[state.NodeID]netip.Addr

// derive is Derive with the routes to some nodes only. It fills in the ends that are missing.
func derive(v *state.View, l Local, nodes []state.NodeView, ends tunnelEnds) Plan {
	if l.UnderlayMTU <= 0 {
		l.UnderlayMTU = defaultMTU
	}
	p := Plan{Rev: v.Rev, Routes: make([]Route, 0, 2*len(nodes)+4)} // growing would copy them several times
	d := deriver{v: v, l: l, p: &p, marks: v.Marks(l.Marks), ways: map[routeKey]int{}, devicesOf: devicesByNode(v),
		nodes: nodes, endsOf: ends, forwarded: forwardedBy(v, l.Self)}
	for i := range v.Networks {
		d.network(&v.Networks[i])
	}
	d.wireGuard()
	d.devices()
	d.sites()
	d.declared()
	d.node()
	d.node6()
	d.localDNS(v.OwnDNSAddrs6()...)
	d.rules()
	d.besideOthers()
	d.hairpins()
	p.sort()
	return p
}

func (d *deriver) problem(network string, node state.NodeID, fix, format string, a ...any) {
	d.p.Problems = append(d.p.Problems, Problem{Network: network, Node: node, Text: fmt.Sprintf(format, a...), Fix: fix})
}

// mtu is the worst of the ways that a network may use: a network has one MTU
// on all nodes of equal underlay, whatever way a single peer takes.
func (d *deriver) mtu(n *state.NetworkView) int {
	m := d.l.UnderlayMTU
	switch {
	case n.Phase >= state.PhaseCarry:
		m = min(cmp.Or(n.MTU, maxMTU), d.l.WireGuardMTU()-d.overhead(n))
	case n.MTU > 0:
		m = n.MTU
	case n.Encapsulates():
		m -= d.overhead(n)
	}
	return min(m, maxMTU)
}

func (d *deriver) network(n *state.NetworkView) {
	mtu := d.mtu(n)
	if n.AddressesOnly {
		// Its range may be that of the LAN: nothing is routed or isolated here.
		d.p.Networks = append(d.p.Networks, Network{Name: n.Name, MTU: mtu, Local: true, Foreign: true})
		return
	}
	if n.OnLAN() {
		d.lan(n)
		return
	}
	if n.HasIPv6() && mtu < minMTU6 {
		fix := fmt.Sprintf("write `mtu %d` or more in the network's block", minMTU6)
		if n.MTU == 0 {
			fix = fmt.Sprintf("give the underlay device an MTU of %d or more", minMTU6+d.l.UnderlayMTU-mtu)
		}
		d.problem(n.Name, "", fix,
			"network %s: its MTU is %d, too small for IPv6, which Linux switches off on links below %d",
			n.Name, mtu, minMTU6)
	}
	bridge, mac := n.BridgeName(), cmp.Or(n.BridgeMAC, spec.DeriveMAC("bridge", string(d.l.Self)+" "+n.Name))
	if n.VLAN != 0 { // networks share it
		mac = spec.DeriveMAC("bridge", string(d.l.Self)+" "+bridge)
	}
	foreign := d.l.foreign(bridge, mac)
	own := n.Subnets()
	here := len(own) > 0 || !n.Prefix.IsValid()
	// `network add` prints the fix for Open vSwitch before the node has a block.
	if foreign && (here || d.l.Devices[bridge].OVS != 0) {
		d.taken(n)
		own, here = nil, false
	}
	net := Network{Name: n.Name, Bridge: bridge, Device: n.Device(), VLANs: n.PortVLANs(), MTU: mtu, Local: n.Local(),
		Foreign: foreign, Trusted: n.Trusted, PTP: n.PTP(), Encrypted: n.Phase == state.PhaseOn}
	for _, s := range own {
		net.Blocks = append(net.Blocks, s.Prefix)
	}
	d.p.Networks = append(d.p.Networks, net)
	if !foreign || !n.Local() {
		d.p.Ranges = append(d.p.Ranges, RangesOf("network "+n.Name, n.Ranges()...)...)
	}
	src, src6 := d.l.Underlay, netip.Addr{}
	if here {
		b := link.Link{Name: bridge, Network: n.Name, Kind: link.Bridge{Filters: len(net.VLANs) > 0}, MTU: mtu,
			MAC: mac, Up: true}
		if n.VLAN != 0 {
			b = d.inVLAN(n, b)
		}
		if !n.NoGateway && len(own) > 0 {
			for _, s := range own {
				bits := n.OnLink(s.Prefix).Bits()
				if n.PTP() || n.HasStaticEdge(s.Prefix) {
					bits = s.Gateway.BitLen()
				}
				b.Addrs = append(b.Addrs, netip.PrefixFrom(s.Gateway, bits))
			}
			src, src6 = b.Addrs[0].Addr(), b.Addr6()
			for _, r := range n.Routers() { // alone in its subnet, it is the source of nothing
				b.Addrs = append(b.Addrs, netip.PrefixFrom(r, r.BitLen()))
			}
			if n.ServesIPv6() && src6.IsValid() {
				b.Addrs = append(b.Addrs, netip.PrefixFrom(state.Router6, 128))
			}
		}
		if b.Name != "" {
			d.p.Links = append(d.p.Links, b)
			d.bridgeSysctls(b, !n.HasIPv6())
		}
		if n.PTP() {
			d.hostRoutes(n)
		}
		if len(n.Statics) > 0 && len(b.Addrs) > 0 {
			d.statics(n, src, src6)
		}
	}
	if n.Local() {
		return
	}
	if src.IsValid() && src.Is4() != n.Prefix.Addr().Is4() {
		src = netip.Addr{}
	}
	if n.NoGateway && !n.PTP() {
		for _, s := range own {
			d.unreachable(n, s.Prefix)
		}
	}
	if n.Encapsulates() {
		d.tunnel(n, mtu, src)
	}
	if d.endsOf[n.Name] == nil {
		d.endsOf[n.Name] = d.ends(n)
	}
	ends := d.endsOf[n.Name]
	d.peers(n, ends, src, src6)
	if n.Ethernet() {
		d.segment(n, ends, src)
	}
}

// peers plans the way to each block of the other nodes.
func (d *deriver) peers(n *state.NetworkView, ends map[state.NodeID]netip.Addr, src, src6 netip.Addr) {
	ranges := n.Ranges()
	for i := range d.nodes {
		node := &d.nodes[i]
		remote, ok := ends[node.ID]
		if !ok {
			d.refuseUnencrypted(n, node)
			continue
		}
		used, used6 := d.wayBack(n, node, remote)
		used = d.toDevices(n, node, remote, src) || used
		by4, by6 := d.toSite(n, node, remote, src, src6)
		carries, carries6 := d.toCarrier(n, node)
		used, used6 = used || by4 || by6 || carries, used6 || by6 || carries6
		for _, b := range n.RoutedTo(node) {
			if b.Network != n.Name {
				continue
			}
			block := b.Prefix.Masked()
			if !slices.ContainsFunc(ranges, func(p netip.Prefix) bool { return word.Inside(block, p) }) {
				d.problem(n.Name, node.ID, "make the network's prefix equal in all Nodefiles",
					"network %s: %s announces %s, which is outside %s", n.Name, node.Name, block, n.Prefix)
				continue
			}
			r := Route{Prefix: block, Via: remote, Src: src, Network: n.Name, Node: node.ID, Name: node.Name}
			if !d.choose(n, node, &r) {
				break
			}
			r.MTU = d.pathMTU(&r, 0)
			d.p.Routes = append(d.p.Routes, r)
			used = used || r.How == ViaTunnel
			if r6, ok := d.twinRoute(n, node, r, b.Twin(&n.Network), src6); ok {
				r6.MTU = d.pathMTU(&r6, minMTU6)
				d.p.Routes = append(d.p.Routes, r6)
				used, used6 = used || r6.How == ViaTunnel, used6 || r6.How == ViaTunnel
			}
		}
		if used {
			dev := TunnelName(n.Name)
			mac := node.ID.VTEPMAC().String()
			d.p.Neighbors = append(d.p.Neighbors, Neighbor{Dev: dev, Addr: nextHop(remote, node.ID), MAC: mac},
				Neighbor{Dev: dev, MAC: mac, Addr: remote, FDB: true})
			if used6 && remote.Is4() {
				d.p.Neighbors = append(d.p.Neighbors, Neighbor{Dev: dev, Addr: linkLocal(node.ID), MAC: mac})
			}
		}
	}
}

// pathMTU returns the MTU of a route to another node where the way is narrower than
// this node's device, but no less than least; 0: the device's.
func (d *deriver) pathMTU(r *Route, least int) int {
	m := d.l.PathMTU[r.Node]
	if m == 0 {
		return 0
	}
	if r.How == ViaTunnel {
		m -= d.overhead(d.v.Network(r.Network))
	}
	if m < least && r.How == ViaTunnel && d.v.Network(r.Network).Phase >= state.PhaseCarry {
		m = least // see narrowPeers
	}
	if m < least {
		d.problem(r.Network, r.Node, fmt.Sprintf("let the network between the nodes carry packets of %d bytes",
			d.l.PathMTU[r.Node]+least-m), "network %s: only packets of up to %d bytes get to %s, too few for IPv6",
			r.Network, m, r.Name)
		m = least
	}
	if m >= d.p.mtu(r.Network) {
		return 0
	}
	return m
}

// choose fills in how a route reaches its node, or reports why it cannot.
func (d *deriver) choose(n *state.NetworkView, node *state.NodeView, r *Route) bool {
	on := d.onLink(node, r.Via)
	switch {
	case n.Overlay == spec.OverlayRoutes && !on:
		d.problem(n.Name, node.ID, "set `overlay auto` for the network",
			"network %s: %s at %s is not on a link of %s, so that a plain route cannot reach it",
			n.Name, node.Name, r.Via, cmp.Or(d.l.UnderlayDev, "this node"))
		return false
	case !d.l.Underlay.IsValid():
		return false // reported once for the network
	case n.Overlay == spec.OverlayRoutes:
		r.How, r.Reason = ViaRoutes, "overlay routes, on-link on "+d.l.UnderlayDev
	case n.Overlay == spec.OverlayAuto && on && d.l.NoARP: // a VPN carries only the addresses that it was given
		r.How, r.Reason = ViaTunnel, "auto: "+d.l.UnderlayDev+" is no Ethernet"
	case n.Overlay == spec.OverlayAuto && on:
		r.How, r.Reason = ViaRoutes, "auto: on-link on "+d.l.UnderlayDev
	case n.Phase >= state.PhaseCarry:
		r.How, r.Reason = ViaTunnel, "encrypted"
	case n.Overlay == spec.OverlayAuto:
		r.How, r.Reason = ViaTunnel, "auto: not on-link"
	default:
		r.How, r.Reason = ViaTunnel, "overlay "+n.Overlay
	}
	r.Dev = d.l.UnderlayDev
	if r.How == ViaTunnel {
		r.Dev = TunnelName(n.Name)
		r.Via = nextHop(r.Via, node.ID)
		r.OnLink = r.Via.Is4()
	}
	return true
}

// onLink reports whether this node and a peer see one another on a link. Both
// directions count, so that both nodes choose the same way: with plain routes
// one way and a tunnel the other, strict reverse path filters drop everything.
func (d *deriver) onLink(node *state.NodeView, remote netip.Addr) bool {
	if d.l.UnderlayDev == "" || !spec.Within(remote, d.l.OnLink) {
		return false
	}
	return len(node.OnLink) == 0 || spec.Within(d.l.Underlay, node.OnLink)
}

// node plans the objects that exist once on a node: forwarding and service addresses.
func (d *deriver) node() {
	d.p.Ranges = append(d.p.Ranges, RangesOf("services", d.l.ServiceRange, d.l.ServiceRange6)...)
	if len(d.p.Networks) > 0 {
		d.hostSysctls()
	}
	if d.l.Resolver.IsValid() {
		// A route alone makes the address local. Programs that look for the host's own
		// address, such as Podman, take the first one that an interface has.
		d.p.Routes = append(d.p.Routes, Route{Type: ToHost, Dev: "lo", Src: d.l.Resolver, Table: unix.RT_TABLE_LOCAL,
			Prefix: netip.PrefixFrom(d.l.Resolver, d.l.Resolver.BitLen())})
	}
	d.vipRoutes(d.l.ServiceRange, "lo", d.serviceSource())
	for _, p := range d.v.OtherServiceRanges() {
		d.p.Ranges = append(d.p.Ranges, RangesOf("Services of Kubernetes", p)...)
		if p.Addr().Is4() {
			d.p.Routes = append(d.p.Routes, Route{Prefix: p, Dev: "lo", Src: d.serviceSource()})
		}
	}
}

// vipRoutes plans the routes to the VIP blocks of a service range.
func (d *deriver) vipRoutes(in netip.Prefix, dev string, src netip.Addr) {
	for _, p := range d.l.VIPBlocks {
		if in.Contains(p.Addr()) {
			d.p.Routes = append(d.p.Routes, Route{Prefix: p, Dev: dev, Src: src, Metric: vipMetric})
		}
	}
}

// serviceSource returns the address from which the node's own clients speak to
// VIPs. It is chosen before DNAT says where the packet goes, so it must suit
// any backend. From the underlay address, answers of another node's workload
// would come back over the underlay without the tunnel, which reverse path filters
// and cloud networks drop: hence an own gateway address, to which every node
// has a route. Towards the world it is masqueraded, where the network is; such
// a network goes first. A node without one takes Advertise or Underlay.
func (d *deriver) serviceSource() netip.Addr {
	v4 := d.l.ServiceRange.Addr().Is4()
	var best netip.Addr
	masqueraded := false
	for i := range d.v.Networks {
		n := &d.v.Networks[i]
		if n.Local() || n.Internal || best.IsValid() && (masqueraded || !n.Masquerade) {
			continue
		}
		for _, b := range d.p.Links {
			if b.Network == n.Name && len(b.Addrs) > 0 && b.Addrs[0].Addr().Is4() == v4 {
				best, masqueraded = b.Addrs[0].Addr(), n.Masquerade
			}
		}
	}
	for _, a := range []netip.Addr{best, d.l.Advertise, d.l.Underlay} {
		if a.IsValid() && a.Is4() == v4 {
			return a
		}
	}
	return netip.Addr{}
}

// nextHop returns the next hop, on a tunnel, of the routes to a node: its underlay
// address, or over IPv6 a link-local one, since the kernel refuses an IPv6 next hop
// that it would reach by another device.
func nextHop(remote netip.Addr, node state.NodeID) netip.Addr {
	if remote.Is6() {
		return linkLocal(node)
	}
	return remote
}

// linkLocal returns the link-local address of a node's VTEP (RFC 4291, appendix A).
func linkLocal(node state.NodeID) netip.Addr {
	m := node.VTEPMAC()
	return netip.AddrFrom16([16]byte{0: 0xfe, 1: 0x80, 8: m[0] ^ 2, 9: m[1], 10: m[2], 11: 0xff, 12: 0xfe,
		13: m[3], 14: m[4], 15: m[5]})
}

func underlayOf(n *state.NodeView) netip.Addr {
	if n.Underlay.IsValid() {
		return n.Underlay
	}
	return n.Advertise
}

func comparePrefixes(a, b netip.Prefix) int {
	return compareRouteKeys(routeKey{prefix: a}, routeKey{prefix: b})
}
