package overlay

import (
	"net/netip"

	"nodenet/internal/state"
)

// Gateways returns the addresses of this node's bridge on a network, one for each of its
// blocks there.
func Gateways(nw *state.NetworkView) (out []netip.Addr) {
	if nw.NoGateway {
		return nil
	}
	for _, s := range nw.Subnets() {
		out = append(out, s.Gateway)
	}
	return append(out, nw.Routers()...)
}
