package lb

import (
	"cmp"
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/lb/hostfw"
	"nodenet/lb/nft"
	"nodenet/spec"
	"nodenet/spec/word"
)

// traffic returns our devices in the newest view, and the networks whose packets use plain routes.
func (b *LB) traffic() (devices []string, plain []netip.Prefix) {
	b.mu.Lock()
	want := b.desired
	b.mu.Unlock()
	if want == nil {
		return nil, nil
	}
	for i := range want.v.Networks {
		if n := &want.v.Networks[i]; n.Overlay == spec.OverlayRoutes || n.Overlay == spec.OverlayAuto {
			plain = append(plain, n.Ranges()...)
		}
	}
	if slices.ContainsFunc(want.v.Devices, leavesHere) {
		plain = append(plain, want.v.DeviceRange)
	}
	return newEnvironment(want.v, want.l).base(want.v.Rev).Links, maximal(plain)
}

// sharedBridges describes the bridges that other machines are on.
func sharedBridges(want *desired) hostfw.Devices {
	d := hostfw.Devices{HostBridges: want.l.HostBridges}
	for i := range want.v.Networks {
		n := &want.v.Networks[i]
		if want.l.LANs[n.Name] == nil && !n.Ethernet() {
			continue
		}
		workloads := without(n.Prefix.Masked(), n.Withheld())
		for _, r := range n.Reserved {
			workloads = append(workloads, host(r.Addr))
		}
		if want.l.LANs[n.Name] == nil && n.Prefix6.IsValid() {
			workloads = append(workloads, n.Prefix6)
		}
		lan := hostfw.LAN{Bridge: n.BridgeName(), Workloads: maximal(workloads)}
		if want.l.LANs[n.Name] == nil {
			d.Segments = append(d.Segments, lan)
		} else {
			d.LANs = append(d.LANs, lan)
		}
	}
	return d
}

// spans describes the ranges whose packets are routed between this node and others.
func spans(want *desired) (out []hostfw.Span) {
	for i := range want.v.Networks {
		n := &want.v.Networks[i]
		at := slices.IndexFunc(want.l.Bridges, func(b BridgeInfo) bool { return b.Network == n.Name })
		if at < 0 || n.Local() || n.Segment() {
			continue
		}
		br := &want.l.Bridges[at]
		var s hostfw.Span
		if !n.PTP() && !n.OnCard() {
			s.Bridge = br.Name
		}
		if tunnel := spec.DeviceName("nv-", n.Name); n.Overlay != spec.OverlayAuto && slices.Contains(want.l.Links, tunnel) {
			s.Tunnel = tunnel
		}
		for _, s.Range = range []netip.Prefix{br.Prefix, br.Prefix6} {
			own := slices.IndexFunc(br.Own, s.Range.Overlaps)
			if others := without(s.Range, br.Own); own >= 0 && len(others) > 0 {
				s.Here, s.There = br.Own[own], others[0]
				out = append(out, s)
			}
		}
	}
	return out
}

// without returns the parts of a prefix that are in none of the holes.
func without(p netip.Prefix, holes []netip.Prefix) []netip.Prefix {
	switch {
	case !slices.ContainsFunc(holes, p.Overlaps):
		return []netip.Prefix{p}
	case slices.ContainsFunc(holes, func(h netip.Prefix) bool { return word.Inside(p, h) }):
		return nil
	}
	bytes := p.Addr().AsSlice()
	bytes[p.Bits()/8] |= 0x80 >> (p.Bits() % 8)
	upper, _ := netip.AddrFromSlice(bytes)
	return append(without(netip.PrefixFrom(p.Addr(), p.Bits()+1), holes),
		without(netip.PrefixFrom(upper, p.Bits()+1), holes)...)
}

// checkFirewalls looks at the firewalls of other programs. It is called when the ruleset changed and on the slow tick.
func (b *LB) checkFirewalls() {
	k, ok := b.opt.Kernel.(*nft.Netlink)
	if !ok || b.index == nil {
		return
	}
	d := b.shared
	d.Tunnels = b.index.base.Tunnels
	for _, br := range b.index.base.Bridges {
		d.Bridges, d.IPv6 = append(d.Bridges, br.Name), d.IPv6 || len(br.ranges(nft.V6)) > 0
		d.Ranges = append(d.Ranges, br.ranges(nft.V4)...)
	}
	if g := &b.index.base.gate; g.link != "" {
		d.Encrypted = hostfw.Encrypted{Link: g.link, Range: g.tunnels, Ports: insidePorts(b.index.view)}
	}
	b.Check(k.Conn, d)
}

// insidePorts returns this node's ports to which other nodes send inside WireGuard.
func insidePorts(v *state.View) (out []hostfw.Port) {
	self := cmp.Or(v.NodeByID(v.Self), new(state.NodeView))
	for _, p := range self.ListenPorts() {
		if self.WireGuard == nil || p != (spec.Port{Protocol: "udp", Port: self.WireGuard.Port}) {
			out = append(out, hostfw.Port{Proto: p.Protocol, Number: p.Port})
		}
	}
	return out
}
