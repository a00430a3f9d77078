package rules

import (
	"slices"

	"nodenet/internal/state"
	"nodenet/lb"
)

// dnsAddresses returns the `dns_address` of each of this node's networks. They lead to its own DNS server whichever
// node holds them, because clients may learn of a move before this node does.
func dnsAddresses(v *state.View) (out lb.DNSAddresses) {
	self := v.NodeByID(v.Self)
	if self == nil {
		return out
	}
	for _, l := range self.DHCP {
		if a := l.DNSAddress; a.IsValid() && !slices.Contains(out.Addrs, a) {
			if to := ownAddress(self, a); to.IsValid() {
				out.Addrs, out.To = append(out.Addrs, a), to
			}
		}
	}
	return out
}
