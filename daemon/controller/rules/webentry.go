package rules

import (
	"net/netip"
	"slices"

	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/lb"
)

// webEntry returns where the shared addresses of the web entry lead on this node. It need not hold an address:
// its own programs and workloads take the short way, and clients may learn of a move before it does.
func webEntry(v *state.View, node *config.Node) lb.WebEntry {
	out := lb.WebEntry{Addrs: v.WebAddresses()}
	self := v.NodeByID(v.Self)
	if self == nil {
		return out
	}
	web := node.Ingress
	for _, a := range node.IngressAddresses {
		own := ownAddress(self, a)
		if !own.IsValid() || self.Web != nil && self.Web.Down && othersServe(v, a) {
			continue
		}
		// The usual ports work whichever ones each server has.
		for _, p := range [][2]uint16{{web.HTTP, web.HTTP}, {web.HTTPS, web.HTTPS},
			{config.DefaultHTTP, web.HTTP}, {config.DefaultHTTPS, web.HTTPS}} {
			at := netip.AddrPortFrom(a, p[0])
			if !slices.ContainsFunc(out.Ports, func(o lb.WebPort) bool { return o.At == at }) {
				out.Ports = append(out.Ports, lb.WebPort{At: at, To: netip.AddrPortFrom(own, p[1])})
			}
		}
	}
	return out
}

// ownAddress returns the address of a node to which a shared one is translated; invalid: it has none of that IP
// version. The advertised one comes first, because a change cuts the connections.
func ownAddress(n *state.NodeView, shared netip.Addr) netip.Addr {
	if n.Advertise.BitLen() == shared.BitLen() {
		return n.Advertise
	}
	for _, l := range n.LANs {
		if l.Addr.Contains(shared) {
			return l.Addr.Addr()
		}
	}
	return netip.Addr{}
}

// othersServe reports whether the entry of another living node answers for an address.
func othersServe(v *state.View, a netip.Addr) bool {
	return slices.ContainsFunc(v.Nodes, func(n state.NodeView) bool {
		return !n.Self && n.Refused == "" && n.Responds() && n.Web.Address(a) != nil && !n.Web.Down &&
			slices.ContainsFunc(n.LANs, func(l state.LAN) bool { return l.Addr.Contains(a) })
	})
}
