package hostchange

import (
	"net/netip"
	"slices"

	"nodenet/daemon/controller/publish/sockets"
	"nodenet/daemon/controller/ranges"
	"nodenet/daemon/runtime/setup"
	"nodenet/dns/plugin/forward"
	"nodenet/internal/base/hostaddr"
	"nodenet/overlay"
	"nodenet/overlay/conntrack"
)

// Peers returns the addresses inside some ranges with which the host or its containers have connections, and the name
// servers of the host and of daemon.json there. Whatever the kernel cannot list is missing.
func Peers(in []overlay.Range, overlaps []overlay.Overlap) ranges.Peers {
	f := newPeerFinder(in, hostaddr.IPs())
	f.overlaps = overlaps
	_ = conntrack.Table{}.Answered(f.flow)
	_ = sockets.EstablishedTCP(f.socket)
	for _, a := range slices.Concat(forward.HostNameservers(), setup.DockerDNS("/")) {
		f.add(f.Own, a)
	}
	return f.Peers
}

// peerFinder takes all flows, and then the sockets. A connection from an address inside the ranges is nodenet's own, or
// was: both outlast a `leave` and a `cleanup`.
type peerFinder struct {
	ranges.Peers
	in         []overlay.Range
	overlaps   []overlay.Overlap
	host       map[netip.Addr]bool
	translated map[netip.Addr]bool // VIPs, which sockets show as their peers
}

func newPeerFinder(in []overlay.Range, host []netip.Addr) *peerFinder {
	f := &peerFinder{in: in, host: map[netip.Addr]bool{}, translated: map[netip.Addr]bool{},
		Peers: ranges.Peers{Own: map[netip.Addr]bool{}, Other: map[netip.Addr]bool{}, Tracked: map[netip.Addr]bool{}}}
	for _, a := range host {
		f.host[a] = true
	}
	return f
}

// inside reports whether an address is in the ranges, and not in a subnet of the host.
func (f *peerFinder) inside(a netip.Addr) bool {
	isHosts := func(o overlay.Overlap) bool { return (o.Address || o.Connected) && o.Prefix.Contains(a) }
	return slices.ContainsFunc(f.in, func(r overlay.Range) bool { return r.Prefix.Contains(a) }) &&
		!slices.ContainsFunc(f.overlaps, isHosts)
}

func (f *peerFinder) add(to map[netip.Addr]bool, a netip.Addr) {
	if f.inside(a) && !f.host[a] {
		to[a] = true
	}
}

func (f *peerFinder) addTracked(to map[netip.Addr]bool, a netip.Addr) {
	f.add(to, a)
	if to[a] {
		f.Tracked[a] = true
	}
}

func (f *peerFinder) flow(c conntrack.Connection) {
	f.Flows++
	client, server, source := c.Src.Addr(), c.Target.Addr(), c.Peer.Addr()
	translated := c.Dest.Addr() != server
	if translated {
		f.add(f.translated, c.Dest.Addr())
	}
	switch {
	case f.inside(server) && (translated || f.inside(client) || f.inside(source)):
	case f.inside(server) && f.host[source]: // containers are masqueraded
		f.addTracked(f.Own, server)
	case f.inside(server):
		f.addTracked(f.Other, server)
	case translated && source == client && f.host[c.Dest.Addr()]: // to a container's published port
		f.addTracked(f.Own, client)
	}
}

func (f *peerFinder) socket(local, peer netip.AddrPort) {
	if a := local.Addr().Unmap(); f.host[a] && !f.inside(a) && !f.translated[peer.Addr()] {
		f.add(f.Own, peer.Addr())
	}
}
