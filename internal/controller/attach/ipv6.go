package attach

import (
	"net/netip"

	"nodenet/api"
	"nodenet/spec"
)

// wanted returns the IPv4 address that an interface asks for; invalid: any. An
// IPv6 address alone asks for the IPv4 address that it belongs to.
func wanted(nw *spec.Network, i *spec.Interface) (netip.Addr, error) {
	ip, ip6 := i.Addr(false).Prefix.Addr(), i.Addr(true).Prefix.Addr()
	if !ip6.IsValid() {
		return ip, nil
	}
	if !nw.Prefix6.IsValid() {
		return ip, api.Invalid("address %s: network %s has no IPv6 prefix: write one after %s in the Nodefile",
			ip6, nw.Name, nw.Prefix)
	}
	twin := spec.Untwin(nw.Prefix, nw.Prefix6, ip6)
	switch {
	case !twin.IsValid():
		first := nw.Prefix.Masked().Addr().Next()
		return twin, api.Invalid("address %s: belongs to no IPv4 address of network %s, where %s has %s and so on: "+
			"ask for one of those of %s", ip6, nw.Name, first, nw.Twin(first), nw.Prefix)
	case ip.IsValid() && ip != twin:
		return twin, api.Invalid("addresses %s and %s: are not those of one workload: %s goes with %s, ask for these "+
			"or for one of them", ip, ip6, twin, ip6)
	}
	return twin, nil
}
