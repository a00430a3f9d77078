// Package lostaccess lists the clients with live connections that an upgrade from the baseline would refuse. It runs
// beside the old daemon.
package lostaccess

import (
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/internal/access"
	"nodenet/internal/base/release"
	"nodenet/internal/state"
	"nodenet/overlay/conntrack"
)

// host is what the verdicts on a node's connections depend on.
type host struct {
	view      *state.View
	clients   *access.Clients // after the upgrade
	workloads map[netip.Addr]api.Endpoint
	vips      map[netip.Addr]bool
	resolver  netip.Addr
	webPorts  []uint16
	marks     uint32  // that the connections get which another node forwards
	router    [2]bool // by IP version
}

// loss returns what the client of a connection would lose; empty: nothing.
func (h *host) loss(c conntrack.Connection) release.LostClient {
	client, to := c.Src.Addr(), c.Dest.Addr()
	if e, known := h.workloads[client]; known && e.Kind != state.EndpointDHCP || h.clients.Kind(client) >= access.Device {
		return release.LostClient{}
	}
	lost := release.LostClient{Client: client, Fix: h.clients.TrustCommand(client)}
	before := h.clients.BeforeUpgrade()
	loses := func(t access.Target) bool { return before.Allows(client, t) && !h.clients.Allows(client, t) }
	_, isWorkload := h.workloads[to]
	toHost := to == h.resolver || h.clients.Kind(c.Target.Addr()) == access.Node
	switch {
	case h.vips[to] || isWorkload:
		d := h.destination(c)
		forwarded := !d.VIP && c.Mark&h.marks != 0 // the client has used another node's published port
		onLAN := !d.VIP && (d.Network == nil || d.Network.OnLAN())
		if !forwarded && !onLAN && before.Routed(client, d).Allowed && !h.clients.Routed(client, d).Allowed {
			lost.Loses = "routed access to workloads and VIPs"
		}
	case toHost && c.Dest.Port() == 53 && loses(access.ClusterNames):
		lost.Loses = "cluster names, if it uses any"
	case toHost && slices.Contains(h.webPorts, c.Dest.Port()) && loses(access.PrivateRoutes):
		lost.Loses = "private routes, if it uses any"
	case !toHost && h.losesTransit(c):
		lost.Loses = "forwarding by this host"
		lost.Fix = "set net.ipv4.ip_forward=1 in /etc/sysctl.d"
		if client.Is6() {
			lost.Fix = "set net.ipv6.conf.all.forwarding=1 in /etc/sysctl.d"
		}
	}
	return lost
}

func (h *host) destination(c conntrack.Connection) access.Destination {
	d := access.Destination{VIP: h.vips[c.Dest.Addr()]}
	if n := h.view.Network(h.workloads[c.Target.Addr()].Network); n != nil {
		d.Network = &n.Network
	}
	return d
}

// losesTransit reports whether a connection passes only because nodenet has enabled forwarding.
func (h *host) losesTransit(c conntrack.Connection) bool {
	client, to := c.Src.Addr(), c.Dest.Addr()
	isRouter := h.router[0]
	if client.Is6() {
		isRouter = h.router[1]
	}
	// br_netfilter also tracks what a bridge switches.
	switched := slices.ContainsFunc(h.clients.Subnets, func(s api.Subnet) bool {
		return s.Prefix.Contains(client) && s.Prefix.Contains(to)
	})
	ofNetwork := slices.ContainsFunc(h.view.Networks, func(n state.NetworkView) bool { return n.Has(client) })
	// Docker turns forwarding on by itself.
	return !isRouter && !h.clients.Settings.Open && !switched && !ofNetwork && c.Dest == c.Target && h.clients.Kind(client) != access.Container
}
