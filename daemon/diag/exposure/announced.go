package exposure

import (
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/internal/placement"
)

// Routed returns the prefixes that routers or a provider send to this node, or will after a failover.
func (n *Node) Routed() []api.AnnouncedPrefix {
	return slices.DeleteFunc(slices.Clone(n.Announced), func(p api.AnnouncedPrefix) bool {
		return p.Method != string(placement.ByBGP) && p.Method != string(placement.ByProvider)
	})
}

// routesPublic reports whether a public prefix of an IP version is among them. The internet then needs no port forwarding.
func (n *Node) routesPublic(version netip.Prefix) bool {
	return slices.ContainsFunc(n.Routed(), func(p api.AnnouncedPrefix) bool {
		return version.Contains(p.Prefix.Addr()) && isPublic(p.Prefix.Addr())
	})
}

// markRouted marks the targets in these prefixes. A route opens nothing: the rules have decided what is a target.
func (w *walk) markRouted() {
	for _, p := range w.Routed() {
		if w.Kind == fromDevice || w.Kind == fromInternet && !isPublic(p.Prefix.Addr()) {
			continue
		}
		for i := range w.Reaches {
			if t := &w.Reaches[i]; p.Prefix.Bits() <= t.To.Bits() && p.Prefix.Overlaps(t.To) {
				t.RoutedBy = p.Method
			}
		}
	}
}
