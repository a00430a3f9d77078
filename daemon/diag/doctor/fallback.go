package doctor

import (
	"fmt"

	"nodenet/api"
	"nodenet/daemon/controller/rules"
	"nodenet/internal/state"
	"nodenet/lb/hostfw"
	"nodenet/overlay/link"
	"nodenet/spec"
)

// checkFallback warns of firewalls that keep this node from being the fallback resolver of others.
func checkFallback(v *state.View, arrivals *hostfw.Arrivals) (out []api.Check) {
	self := v.NodeByID(v.Self)
	if self == nil || len(rules.FallbackResolvers(v)) == 0 {
		return nil
	}
	addrs, nw := rules.FallbackAddrs(v, self)
	if len(addrs) == 0 || !addrs[0].Is4() {
		return nil
	}
	device := ""
	switch {
	case nw == nil:
	case nw.Overlay == spec.OverlayVXLAN:
		device = spec.DeviceName("nv-", nw.Name)
	case nw.Overlay == spec.OverlayRoutes && nw.Phase >= state.PhaseCarry:
		device = link.WireGuardName
	}
	for _, chain := range arrivals.DropsQueries(device, addrs[0]) {
		fix := fmt.Sprintf("run `%s`", chain.AllowResolver(addrs[0]))
		out = append(out, finding(fallbackDropped, "fallback resolver", fix,
			"chain %s drops DNS queries to %s, which other nodes use as a fallback resolver while their daemon is down",
			chain, addrs[0]))
	}
	return out
}
