package gossip

import (
	"errors"
	"net"
	"net/netip"
	"slices"

	"nodenet/internal/base/reconcile"
)

// A host has several addresses, and the other nodes may not reach it at each: every virtual
// machine of VirtualBox has 10.0.2.15 on its first network card. An address at which a peer is
// connected works for certain, so it is saved (Cluster.Addr), and the daemon advertises it from then on.

// errMoved ends links when this node has another address: the hellos on the next ones say so.
var errMoved = errors.New("this node's address has changed")

// own is the address of this host that a connection uses; invalid: not an IP address.
func own(c net.Conn) netip.Addr {
	a, err := netip.ParseAddrPort(c.LocalAddr().String())
	if err != nil {
		return netip.Addr{}
	}
	return a.Addr().Unmap().WithZone("")
}

// Reached returns the addresses of this host at which peers were connected: the
// saved one, then those of the links that there are, the oldest first.
func (g *Gossip) Reached() (out []netip.Addr) {
	links := g.someLinks()
	slices.SortFunc(links, func(a, b *link) int { return a.opened.Compare(b.opened) })
	if a := g.Cluster().Addr; a.IsValid() {
		out = append(out, a)
	}
	for _, l := range links {
		if a := g.outside(own(l.conn)); a.IsValid() && !slices.Contains(out, a) {
			out = append(out, a)
		}
	}
	return out
}

// Move makes the node advertise another address, and connects it anew from there.
func (g *Gossip) Move(to netip.Addr) {
	g.mu.Lock()
	was := g.advertise
	g.advertise = to
	if was == to {
		g.mu.Unlock()
		return
	}
	g.log.Info("this node has another address", "was", was, "is", to)
	for _, l := range g.links {
		g.prove(own(l.conn))
		go l.close(errMoved)
	}
	for _, t := range g.targets {
		t.self = false // the old address may be another node's now
	}
	g.mu.Unlock()
	reconcile.Wake(g.moved)
	reconcile.Wake(g.wakeDial)
}

// prove takes note that a peer is connected at an address of this host. It reports
// whether that is another one than the advertised, which is saved if not; g.mu is held.
func (g *Gossip) prove(a netip.Addr) (other bool) {
	a = g.outside(a)
	if a != g.advertise || a == g.cluster.Addr {
		return a.IsValid() && a != g.advertise
	}
	c := g.cluster.Clone()
	c.Addr = a
	if err := g.save(c); err != nil {
		g.log.Error("this node's address not saved", "err", err)
	}
	g.cluster = c
	return false
}
