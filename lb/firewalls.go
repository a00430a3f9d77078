package lb

import (
	"cmp"
	"net/netip"

	"nodenet/internal/state"
	"nodenet/lb/hostfw"
	"nodenet/lb/nft"
	"nodenet/spec"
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
	return newEnvironment(want.v, want.l).base(want.v.Rev).Links, maximal(plain)
}

// checkFirewalls looks at the firewalls of other programs. It is called when the ruleset changed and on the slow tick.
func (b *LB) checkFirewalls() {
	k, ok := b.opt.Kernel.(*nft.Netlink)
	if !ok || b.index == nil {
		return
	}
	d := hostfw.Devices{Tunnels: b.index.base.Tunnels}
	for _, br := range b.index.base.Bridges {
		d.Bridges, d.IPv6 = append(d.Bridges, br.Name), d.IPv6 || len(br.ranges(nft.V6)) > 0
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
