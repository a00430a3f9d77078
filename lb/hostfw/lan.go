package hostfw

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
)

// LAN is a network whose workloads share a bridge with machines of others. With br_netfilter, their packets pass the
// forward chains of other firewalls, in and out by that bridge.
type LAN struct {
	Bridge    string
	Workloads []netip.Prefix // the addresses that they may have
}

// lanRules accept what workloads exchange within their bridge. They leave the bridge's other machines to the
// other firewall, and open no way to another device.
func lanRules(lans []LAN) (out []passRule) {
	for _, l := range lans {
		for _, p := range l.Workloads {
			out = append(out, passRule{within: l.Bridge, network: p}, passRule{within: l.Bridge, out: true, network: p})
		}
	}
	return out
}

// passedBy reports whether a rule looks like one for the LAN's packets: it is about bridged packets, or about
// its workloads. Those that name only its bridge are found like the rules for our own devices.
func (l LAN) passedBy(r *nftables.Rule) bool {
	named := slices.ContainsFunc(l.Workloads, parseMatch(r.Exprs).network.Overlaps)
	return named || slices.ContainsFunc(r.Exprs, func(e expr.Any) bool {
		x, ok := e.(*expr.Match)
		return ok && x.Name == "physdev"
	})
}
