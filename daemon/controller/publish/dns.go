package publish

import (
	"net/netip"
	"slices"

	"nodenet/daemon/controller/publish/sockets"
)

// Port 53 can be published, for a DNS server in a container. The node's own server then leaves it the
// node's address. It keeps the addresses that the cluster needs: the resolver's, and the gateways of
// the bridges, where other nodes send their questions while their daemon is dead.

const dnsPort = 53

// ownDNS reports whether a socket is one of the node's DNS server.
func ownDNS(s sockets.Socket, own func() map[uint32]bool) bool {
	return s.At.Port() == dnsPort && own()[s.Inode]
}

// dnsMakesWay reports whether a socket is one of the node's DNS server, and does not keep p from being
// published.
func (ps *Ports) dnsMakesWay(p hostPort, s sockets.Socket, own func() map[uint32]bool) bool {
	if s.At.Port() != dnsPort || ps.Resolvers == nil {
		return false
	}
	v, at := ps.Store.Snapshot().View(), s.At.Addr()
	if !slices.Contains(ps.Resolvers(v), at) || !ownDNS(s, own) {
		return false
	}
	if self := v.NodeByID(ps.Self); self != nil && at == self.Advertise {
		return !ps.isBound(at)
	}
	return !p.HostAddr.IsValid()
}

// isBound reports whether a `bind` line names an address.
func (ps *Ports) isBound(a netip.Addr) bool {
	for _, server := range ps.Config.Servers {
		for _, d := range server.Directives {
			if d.Name == "bind" && slices.Contains(d.Args, a.String()) {
				return true
			}
		}
	}
	return false
}
