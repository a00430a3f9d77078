package rules

import (
	"net"
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/lb"
	"nodenet/lb/nft"
	"nodenet/overlay"
	"nodenet/overlay/link"
	"nodenet/spec"
)

// Host is what the balancer needs to know of this host besides the view.
type Host struct {
	Local             overlay.Local
	Plan              *overlay.Plan
	Addrs             []netip.Addr      // of all interfaces
	Overlaps          []overlay.Overlap // of the host's routes with our ranges
	Guests            []overlay.Guest
	Reserved          []spec.Reservation
	Clients           *access.Clients
	Router            [len(nft.Versions)]overlay.Router
	Stale, Unrecorded bool // see lb.Local
	BesideKubernetes  bool // see lb.Local
	KeptPorts         []spec.Port
	SharedResolver    bool // see lb.Local
	DNSStandby        bool // it answers at the resolver's address while the daemon is down
	// Way returns the encrypted way to a node; nil: there is none.
	Way func(state.NodeID) *api.EncryptedWay
}

// Local describes this host to the load balancer.
func (r *Rules) Local(v *state.View, h Host) lb.Local {
	l := h.Local
	out := lb.Local{
		Self: r.Self, Range: l.ServiceRange, Range6: l.ServiceRange6, Resolver: l.Resolver, NodeAddrs: h.Addrs,
		NodePortFirst: r.Config.ServiceRange.NodePorts.First, NodePortLast: r.Config.ServiceRange.NodePorts.Last,
		NoSCTP: !lb.TracksSCTP(), Links: h.Plan.Tunnels(),
		Marks: l.Marks, DirectReplies: l.DirectReplies, Guests: lb.Guests{Reserved: h.Reserved}, DeviceLink: link.WireGuardName,
		Encryption: r.encryption(v, &h), HostBridges: hostBridges(v, &l), Entrances: r.entrances(v, &h),
		Floating: floating(v, &r.Config.Node), Boundary: boundary(v, &h),
		Stale: h.Stale, Unrecorded: h.Unrecorded, Translated: translated(v.NodeByID(v.Self)),
		BesideKubernetes: h.BesideKubernetes, KeptPorts: h.KeptPorts,
		SharedResolver: h.SharedResolver,
	}
	if !h.DNSStandby {
		out.StandIns = standIns(v)
	}
	if web := r.Config.Node.Ingress; !web.Off {
		out.WebPorts = slices.DeleteFunc([]uint16{web.HTTP, web.HTTPS}, func(port uint16) bool { return port == 0 })
	}
	for _, g := range h.Guests {
		if slices.ContainsFunc(v.Networks, func(n state.NetworkView) bool {
			return n.Name == g.Network && (n.Trusted || n.OnLAN())
		}) {
			continue
		}
		out.Guests.Ports = append(out.Guests.Ports, lb.GuestPort{Name: g.Name, MACs: guestMACs(v, &g)})
	}
	out.OtherRanges = v.OtherServiceRanges()
	cluster := append([]netip.Prefix{l.ServiceRange, l.ServiceRange6, v.DeviceRange}, out.OtherRanges...)
	if h.Plan.Serves6(l.Resolver6) {
		out.Resolver6 = l.Resolver6
	}
	macs := map[string]net.HardwareAddr{}
	for _, x := range h.Plan.Links {
		if mac, err := net.ParseMAC(x.MAC); err == nil {
			macs[x.Name] = mac
		}
	}
	out.BridgeMACs = macsOf(out.HostBridges, &l)
	out.VIPBlocks = l.VIPBlocks
	out.Shared = sharedWithNetworks(v, &h)
	for _, o := range h.Overlaps {
		own := o.Range.Prefix == l.ServiceRange.Masked() || o.Range.Prefix == l.ServiceRange6.Masked()
		if own && !o.IsFallback() || slices.Contains(out.OtherRanges, o.Range.Prefix) {
			out.Shared = append(out.Shared, o.Prefix.Masked())
		}
	}
	out.OtherLinks = []string{link.WireGuardName}
	for _, nw := range v.Networks {
		if nw.OnLAN() { // its machines are outside, and so are our workloads among them
			if bridge := nw.BridgeName(); bridge != "" {
				out.OtherLinks = append(out.OtherLinks, bridge)
			}
			if out.LANs == nil {
				out.LANs = map[string]net.HardwareAddr{}
			}
			if hw, err := net.ParseMAC(l.Devices[nw.BridgeName()].MAC); err == nil && !nw.OnCard() {
				out.LANs[nw.Name] = hw
			}
			continue
		}
		if !nw.Local() {
			cluster = append(cluster, nw.Ranges()...)
		}
		if h.Plan.Foreign(nw.Name) {
			continue // a network of the host, not ours
		}
		name := nw.Device()
		b := lb.BridgeInfo{Network: nw.Name, Name: name, MAC: macs[name], Prefix: nw.Prefix, Prefix6: nw.Prefix6,
			Others: nw.Others, Masquerade: nw.Masquerade, MasqueradeExcept: nw.MasqueradeExcept, Internal: nw.Internal}
		if b.Prefix.Addr().Is6() { // IPv6 alone
			b.Prefix, b.Prefix6 = b.Prefix6, b.Prefix
		}
		for _, s := range nw.Subnets() {
			b.Own = append(b.Own, s.Prefix)
		}
		b.Arrived, b.Left = nw.MovedStatics(v.Self)
		if nw.Ethernet() && nw.DHCP {
			b.Served = h.Plan.Tunnel(nw.Name)
			addMoved(&b, v)
		}
		out.Bridges, out.Gateways = append(out.Bridges, b), append(out.Gateways, overlay.Gateways(&nw)...)
	}
	out.ClusterPrefixes = slices.DeleteFunc(cluster, func(p netip.Prefix) bool { return !p.IsValid() })
	return out
}

// sharedWithNetworks returns the parts of the networks' ranges that the host has routes or addresses in.
func sharedWithNetworks(v *state.View, h *Host) (shared []netip.Prefix) {
	for i := range v.Networks {
		for _, p := range v.Networks[i].Ranges() {
			if p.Contains(h.Local.Underlay) { // the rules would cut this node off
				shared = append(shared, p)
			}
			for _, o := range h.Overlaps {
				if o.Range.Prefix == p.Masked() {
					shared = append(shared, o.Prefix)
				}
			}
		}
	}
	return shared
}

// translated maps the public addresses of a node behind 1:1 NAT to its own; nil: it has none.
func translated(self *state.NodeView) (out map[netip.Addr]netip.Addr) {
	for _, a := range self.Translated() {
		if out == nil {
			out = map[netip.Addr]netip.Addr{}
		}
		out[a] = self.Advertise
	}
	return out
}

// hostBridges returns the bridges at which other machines reach this host, and those of networks on a LAN.
func hostBridges(v *state.View, l *overlay.Local) (out []string) {
	for name, d := range l.Devices {
		reached := slices.ContainsFunc(d.Addrs, func(p netip.Prefix) bool { return slices.Contains(l.Reachable, p.Addr()) })
		if d.Bridge && (reached || slices.ContainsFunc(v.Networks, func(n state.NetworkView) bool {
			return n.OnLAN() && n.BridgeName() == name
		})) {
			out = append(out, name)
		}
	}
	slices.Sort(out)
	return out
}

func macsOf(links []string, l *overlay.Local) map[string][6]byte {
	macs := map[string][6]byte{}
	for _, name := range links {
		if mac, _ := net.ParseMAC(l.Devices[name].MAC); len(mac) == 6 {
			macs[name] = [6]byte(mac)
		}
	}
	return macs
}

// entrances returns the cards whose replies need marks.
func (r *Rules) entrances(v *state.View, h *Host) lb.Entrances {
	var out lb.Entrances
	for _, e := range h.Plan.Entrances {
		out.Cards = append(out.Cards, lb.Entrance(e))
	}
	if web := r.Config.Node.Ingress; len(out.Cards) > 0 && len(v.Ingress) > 0 && !web.Off {
		out.WebPorts = slices.DeleteFunc([]uint16{web.HTTP, web.HTTPS}, func(port uint16) bool { return port == 0 })
	}
	return out
}

// enoughStandIns is how many nodes answer the questions of another node's workloads while
// its daemon is dead. If one of them fails too, a client's next try reaches another.
const enoughStandIns = 3

// standIns are the addresses at which other nodes answer those questions: the nodes that
// follow this one by name, so that each node stands in for as many. On its bridge, a node
// sees the workload's own address, by which it completes names. A node without a block
// answers at its own address. With encryption, only addresses in encrypted networks count.
// Drained nodes stand in only if no other can, the one that was drained last before the others.
func standIns(v *state.View) []netip.Addr {
	addrs, _ := fallbacks(v)
	return addrs
}

// AllFallbackAddrs returns the addresses of FallbackResolvers.
func AllFallbackAddrs(v *state.View) []netip.Addr { return standIns(v) }

// FallbackResolvers returns the nodes that answer this node's workloads while its daemon is down.
func FallbackResolvers(v *state.View) []*state.NodeView {
	_, nodes := fallbacks(v)
	return nodes
}

func fallbacks(v *state.View) ([]netip.Addr, []*state.NodeView) {
	if out, nodes := standInsAmong(v, nil); len(out) > 0 {
		return out, nodes
	}
	for _, n := range v.Ranked("", (*state.NodeView).Drained) {
		if out, nodes := standInsAmong(v, n); len(out) > 0 {
			return out, nodes
		}
	}
	return nil, nil
}

// standInsAmong looks at the nodes that were drained together with one; nil: at those that are not drained.
func standInsAmong(v *state.View, drained *state.NodeView) (out []netip.Addr, nodes []*state.NodeView) {
	self := v.SelfIndex()
	for i := 1; i < len(v.Nodes) && self >= 0 && len(nodes) < enoughStandIns; i++ {
		n := &v.Nodes[(self+i)%len(v.Nodes)]
		if n.State == state.Dead || n.Stalled() || !n.Serving() || state.DrainedLast(n, drained) != 0 {
			continue
		}
		at, _ := FallbackAddrs(v, n)
		if len(at) > 0 {
			nodes = append(nodes, n)
		}
		out = append(out, at...)
	}
	return out, nodes
}

// FallbackAddrs returns where a node answers for others, and the network of those addresses; nil: it has no block.
func FallbackAddrs(v *state.View, n *state.NodeView) ([]netip.Addr, *state.NetworkView) {
	encrypted := v.Encryption.Phase >= state.PhaseCarry
	for _, b := range n.Blocks {
		nw := v.Network(b.Network)
		if nw == nil || nw.NoGateway || b.Gateway.IsValid() { // a gateway of its own: of a former range
			continue
		}
		if encrypted && nw.Phase < state.PhaseCarry {
			continue
		}
		at := []netip.Addr{nw.GatewayIn(b.Prefix)}
		if p := b.Twin(&nw.Network); p.IsValid() {
			at = append(at, nw.GatewayIn(p))
		}
		return at, nw
	}
	if encrypted {
		return nil, nil
	}
	return []netip.Addr{n.Advertise}, nil
}
