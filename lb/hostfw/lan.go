package hostfw

import (
	"net/netip"
	"slices"

	"nodenet/lb/nft"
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

// admitsLAN reports whether a chain has a rule for the LAN's bridge, for bridged packets, or for its workloads.
func (c *chain) admitsLAN(l LAN) bool {
	p := anyConnection(nft.V4).via(l.Bridge, l.Bridge).with(bridged, 1)
	return len(l.Workloads) == 0 ||
		slices.ContainsFunc(l.Workloads, func(w netip.Prefix) bool { return c.admits(p.from(w.Addr()).to(w.Addr())) })
}
