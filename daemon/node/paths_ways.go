package node

import (
	"cmp"
	"net/netip"
	"slices"

	"nodenet/internal/paths/tunnel"
	"nodenet/internal/state"
	"nodenet/overlay"
	"nodenet/spec"
)

// waysOf returns the ways by which this node's workloads reach the other nodes: that of
// the routes in the plan, and the tunnel before there are any. A node without either has
// a way without probes, so that its connections for replication are looked at.
func waysOf(v *state.View, l overlay.Local, p *overlay.Plan) []tunnel.Way {
	at := map[state.NodeID][]tunnel.Way{}
	add := func(w tunnel.Way, n *state.NetworkView, how string) {
		if how == overlay.ViaTunnel && p.Tunnel(n.Name) != "" {
			w.Port, w.TunnelID, w.From, w.To = n.TunnelPort(), n.TunnelID, netip.Addr{}, netip.Addr{}
			w.Bridged = n.Ethernet()
			if self := v.NodeByID(l.Self); self != nil && n.Phase >= state.PhaseCarry {
				w.Local, w.Remote, w.Encrypted = overlay.End(n, self), overlay.End(n, v.NodeByID(w.Node)), true
			}
			if !w.Local.IsValid() || !w.Remote.IsValid() || v.Encryption.Phase >= state.PhaseCarry && !w.Encrypted {
				return // all ways have one largest size, and one source address
			}
		} else if !w.From.Is4() || !w.To.Is4() {
			return
		}
		if !slices.ContainsFunc(at[w.Node], func(o tunnel.Way) bool { return o.Port == w.Port }) {
			at[w.Node] = append(at[w.Node], w)
		}
	}
	way := func(n *state.NodeView) tunnel.Way {
		return tunnel.Way{Node: n.ID, Name: n.Name, Alive: n.State == state.Alive, Suspect: n.State == state.Suspect,
			Local: l.Underlay, Remote: cmp.Or(n.Underlay, n.Advertise)}
	}
	for _, r := range p.Routes {
		n, nw := v.NodeByID(r.Node), v.Network(r.Network)
		if r.Node == "" || n == nil || nw == nil {
			continue
		}
		w := way(n)
		if w.From = r.Src; !nw.NoGateway {
			w.To = nw.GatewayIn(r.Prefix)
		}
		add(w, nw, r.How)
	}
	var out []tunnel.Way
	for i := range v.Nodes {
		n := &v.Nodes[i]
		w := way(n)
		if n.Self || n.Left || n.State == state.Left || !w.Remote.IsValid() {
			continue
		}
		for j := range v.Networks {
			if nw := &v.Networks[j]; nw.Encapsulates() && nw.Overlay != spec.OverlayAuto && !v.AwaitsEncryption(nw, n) {
				add(w, nw, overlay.ViaTunnel)
			}
		}
		if len(at[n.ID]) == 0 {
			at[n.ID] = []tunnel.Way{w}
		}
		out = append(out, at[n.ID]...)
	}
	return out
}
