package lb

import (
	"net/netip"
	"slices"

	"nodenet/lb/nft"
)

// WebEntry are the addresses that servers share for their web entries. Only the destination is translated, to a
// socket of this host, so the entry sees the client's address.
type WebEntry struct {
	Addrs []netip.Addr // of the whole cluster, sorted
	Ports []WebPort    // that this node serves. It leaves the other addresses to the node that announces them
}

// WebPort leads a TCP port of a shared address to the entry's socket.
type WebPort struct{ At, To netip.AddrPort }

// webEntryName sorts before the names of all services, so none of them takes the entry's ports.
const webEntryName = "(web entry)"

// webEntry derives the state of the shared addresses.
func (env *environment) webEntry() *serviceState {
	out := new(serviceState)
	for _, p := range env.l.Web.Ports {
		a, to := p.At.Addr(), []netip.AddrPort{p.To}
		if !slices.Contains(out.externals, a) {
			out.externals, out.reserved = append(out.externals, a), append(out.reserved, a)
		}
		out.frontends = append(out.frontends,
			Frontend{Name: webEntryName, VIP: a, Proto: nft.TCP, Port: p.At.Port(), Backends: to, Lasting: to})
	}
	return out
}
