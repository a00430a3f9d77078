package overlay

import (
	"net/netip"

	"github.com/vishvananda/netlink"

	"nodenet/internal/base/arp"
	"nodenet/internal/base/rtnl"
	"nodenet/internal/state"
	"nodenet/overlay/link"
)

// A container's static address is routed to its node like a block (state.StaticAddr). This file plans what the bridges
// need for that.

// statics plans the routes to static addresses on this node's bridge, and proxy ARP for those that have left its blocks.
func (d *deriver) statics(n *state.NetworkView, src, src6 netip.Addr) {
	dev := n.BridgeName()
	onBridge := func(p netip.Prefix) {
		r := Route{Prefix: p, Dev: dev, Src: src, Network: n.Name}
		if p.Addr().Is6() {
			r.Src = src6
			r.Metric = metric6
		}
		d.p.Routes = append(d.p.Routes, r)
	}
	arrived, left := n.MovedStatics(d.l.Self)
	if !n.PTP() { // see hostRoutes
		for _, p := range arrived {
			onBridge(p)
		}
		for _, s := range n.Subnets() {
			if n.HasStaticEdge(s.Prefix) { // the bridge's address has no subnet then
				onBridge(s.Prefix)
			}
		}
	}
	if n.Segment() || len(left) == 0 {
		return
	}
	for _, p := range left {
		d.p.Neighbors = append(d.p.Neighbors, Neighbor{Dev: dev, Addr: p.Addr(), Proxy: true})
	}
	set := func(path, value string) {
		d.p.Sysctls = append(d.p.Sysctls, Sysctl{Path: path, Value: value, Dev: dev})
	}
	set("net/ipv4/neigh/"+dev+"/proxy_delay", "0")
	if n.HasIPv6() {
		set("net/ipv6/conf/"+dev+"/proxy_ndp", "1")
		set("net/ipv6/neigh/"+dev+"/proxy_delay", "0")
	}
}

// observeBridgeProxies finds the proxy entries of our bridges.
func (k *netlinkKernel) observeBridgeProxies(obs *Observed) error {
	entries, err := rtnl.Dump(func() ([]netlink.Neigh, error) { return k.h.NeighProxyList(0, netlink.FAMILY_ALL) })
	if err != nil || len(entries) == 0 {
		return err
	}
	for name, l := range obs.Links {
		if _, isBridge := l.Kind.(link.Bridge); !isBridge || !l.Ours {
			continue
		}
		index, err := k.index(name)
		if err != nil {
			return unlessGone(err)
		}
		for _, n := range entries {
			if n.LinkIndex == index {
				obs.Neighbors = append(obs.Neighbors, Neighbor{Dev: name, Addr: rtnl.AddrOf(n.IP), Proxy: true})
			}
		}
	}
	return nil
}

// announceProxy sends a gratuitous ARP for a new proxy entry of a bridge. Its workloads may still have the MAC of the
// container that had the address here.
func (k *netlinkKernel) announceProxy(n Neighbor) error {
	if !n.Proxy || !n.Addr.Is4() {
		return nil
	}
	l, err := k.h.LinkByName(n.Dev)
	if err != nil || l.Type() != "bridge" {
		return err
	}
	conn, err := arp.Listen(l.Attrs().Index, l.Attrs().HardwareAddr)
	if err != nil {
		return err
	}
	defer conn.Close()
	return conn.Announce(n.Addr)
}
