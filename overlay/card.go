package overlay

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"slices"

	"github.com/vishvananda/netlink"

	"nodenet/internal/base/hostaddr"
	"nodenet/internal/base/netns"
	"nodenet/internal/base/rtnl"
	"nodenet/internal/state"
	"nodenet/overlay/link"
	"nodenet/spec"
)

// Workloads with links on a network card (macvlan, ipvlan) reach everything on its LAN but the host, whose
// address is on the card itself. So the host has such a link too, without an address:
//
//	workload ── its link ── card ── LAN
//	                │
//	       the host's link      answers for the host's addresses, to workloads alone (arp_filter)
//
// The host sends nothing there but to its workloads, and never asks for their MACs: other machines would
// take the question for news of where the host is.
//
// With ipvlan in its layer 3 mode (l3s, which connection tracking sees), workloads know no MACs. The card
// answers ARP for them, and the host routes what they send, by the card alone: see lb/card.go.

// card plans the host's link, and a route and the MAC for each workload.
func (d *deriver) card(n *state.NetworkView, net *Network) {
	dev := n.Uplinks[0]
	card, there := d.l.Devices[dev]
	if net.MTU = cmp.Or(n.MTU, card.MTU, defaultMTU); !there {
		d.noCard(n, dev)
		return
	}
	if d.refuseOVSUplink(n, dev) && !d.l.hasOwn(net.Bridge) {
		return
	}
	own := link.Link{Name: net.Bridge, Network: n.Name, Kind: link.IPvlan{Mode: "l2"}, Parent: dev, MAC: card.MAC,
		MTU: net.MTU, Shared: true, Up: true}
	switch n.Interfaces {
	case spec.InterfacesMacvlan:
		own.Kind, own.MAC = link.Macvlan{Mode: "bridge"}, spec.DeriveMAC("bridge", string(d.l.Self)+" "+n.Name)
	case spec.InterfacesIPvlanL3:
		own.Kind = link.IPvlan{Mode: link.IPvlanL3}
		// The kernel would answer for others after a random time, of up to 0.8 s.
		d.p.Sysctls = append(d.p.Sysctls, Sysctl{Path: "net/ipv4/neigh/" + dev + "/proxy_delay", Value: "0"})
	default: // packets of the links to the host come in by the card
		d.p.Sysctls = append(d.p.Sysctls, Sysctl{Path: "net/ipv4/conf/" + dev + "/rp_filter", Value: "2", From: "1"})
	}
	_, unmarked := d.l.Links[net.Bridge]
	if net.Foreign = unmarked && d.l.Devices[net.Bridge].MAC != own.MAC; net.Foreign {
		d.taken(n)
		return
	}
	d.p.Links = append(d.p.Links, own)
	for path, value := range map[string]string{"ipv4/conf/%s/arp_filter": "1", "ipv4/conf/%s/rp_filter": "1",
		"ipv4/conf/%s/send_redirects": "0", "ipv6/conf/%s/disable_ipv6": "1"} {
		d.p.Sysctls = append(d.p.Sysctls, Sysctl{Path: "net/" + fmt.Sprintf(path, own.Name), Value: value, Dev: own.Name})
	}
	src := netip.Addr{}
	for _, a := range card.Addrs {
		if n.Prefix.Contains(a.Addr()) && !src.IsValid() {
			src = a.Addr()
		}
	}
	for e := range d.v.EndpointsOf(d.l.Self) {
		if e.Network != n.Name || e.IfName == "" || e.Refused != "" {
			continue
		}
		for _, a := range e.Addrs {
			d.p.Routes = append(d.p.Routes, Route{Prefix: netip.PrefixFrom(a, a.BitLen()), Dev: own.Name, Src: src, Network: n.Name})
			d.p.Neighbors = append(d.p.Neighbors, Neighbor{Dev: own.Name, Addr: a, MAC: cmp.Or(e.MAC, card.MAC)})
			if n.Interfaces == spec.InterfacesIPvlanL3 {
				d.p.Neighbors = append(d.p.Neighbors, Neighbor{Dev: dev, Addr: a, Proxy: true})
			}
		}
	}
}

// observeProxies finds the addresses that a card answers for because a route of ours leads to them by own.
// Other programs may have such entries too.
func (k *netlinkKernel) observeProxies(obs *Observed, own link.Link) error {
	card, err := k.h.LinkByName(own.Parent)
	if err != nil {
		return unlessGone(err)
	}
	neighs, err := rtnl.Dump(func() ([]netlink.Neigh, error) { return k.h.NeighProxyList(card.Attrs().Index, netlink.FAMILY_V4) })
	for _, n := range neighs {
		a := rtnl.AddrOf(n.IP)
		if n.LinkIndex == card.Attrs().Index && slices.ContainsFunc(obs.Routes, func(r Route) bool {
			return r.Dev == own.Name && r.Prefix.IsSingleIP() && r.Prefix.Addr() == a
		}) {
			obs.Neighbors = append(obs.Neighbors, Neighbor{Dev: own.Parent, Addr: a, Proxy: true})
		}
	}
	return err
}

// plugCard makes an interface on the network card that the host's link is on.
func (o *Overlay) plugCard(k *netlinkKernel, a *spec.Attachment, i *spec.Interface) error {
	own, err := k.h.LinkByName(i.Bridge)
	if err != nil {
		return fmt.Errorf("find %s: %w", i.Bridge, err)
	}
	i.BridgeMAC, i.MTU = own.Attrs().HardwareAddr.String(), cmp.Or(i.MTU, own.Attrs().MTU)
	at := netlink.NewLinkAttrs()
	// Its name comes later: until Linux 6.13 a name may not be that of a link here either, and eth0 is.
	at.Name = cmp.Or(i.Peer, spec.PeerName(a.EndpointID(i.Name)))
	at.ParentIndex, at.MTU = own.Attrs().ParentIndex, i.MTU
	if i.MAC != "" {
		if at.HardwareAddr, err = mac(i.MAC); err != nil {
			return err
		}
	}
	if i.Peer == "" {
		if err := netns.In(a.Netns, func() error { return isFree(i.Name, a.Netns) }); err != nil {
			return err
		}
		ns, err := netns.Open(a.Netns)
		if err != nil {
			return err
		}
		defer func() { _ = ns.Close() }()
		at.Namespace = netlink.NsFd(ns.Fd())
	}
	// In this mode its link sends no ARP.
	if v4 := i.Addr(false).Prefix; link.KindOf(own) == (link.IPvlan{Mode: link.IPvlanL3}) && v4.IsValid() {
		card, err := k.h.LinkByIndex(at.ParentIndex)
		if err == nil {
			err = k.thread.Do(func() error { return announce(card, v4.Addr()) })
		}
		if err != nil {
			return fmt.Errorf("announce %s on the uplink of %s: %w", v4.Addr(), i.Bridge, err)
		}
	}
	if err := k.h.LinkAdd(link.KindOf(own).Make(at)); err != nil {
		return fmt.Errorf("create %s on the uplink of %s: %w", i.Kind, i.Bridge, err)
	}
	p := o.loop.Desired()
	if i.Peer != "" { // its runtime wants a next hop in the subnet
		via, err := k.addrIn(own.Attrs().ParentIndex, i.Addr(false).Prefix)
		i.Routes = append(i.Routes, p.byNode(via)...)
		return err
	}
	i.Routes = append(i.Routes, p.byNode(p.resolver())...)
	err = netns.In(a.Netns, func() error {
		l, err := netlink.LinkByName(at.Name)
		if err == nil {
			err = netlink.LinkSetAlias(l, link.AliasPrefix+i.Network) // by which Unplug knows it
		}
		if err == nil {
			err = netlink.LinkSetName(l, i.Name)
		}
		if err == nil && !i.Down {
			_, err = setupInside(i)
		}
		if v4 := i.Addr(false).Prefix; err == nil && !i.Down && v4.IsValid() {
			err = announce(l, v4.Addr())
		}
		if err != nil && l != nil {
			err = errors.Join(err, netlink.LinkDel(l))
		}
		return err
	})
	return err
}

// byNode are a workload's routes by its node, to what the LAN's router does not know: services, names and
// the cluster's other networks.
func (p *Plan) byNode(via netip.Addr) (out []spec.Route) {
	for _, r := range p.Ranges {
		if via.IsValid() && r.Prefix.Addr().Is4() {
			out = append(out, spec.Route{Prefix: r.Prefix, Via: via})
		}
	}
	return out
}

// resolver returns the IPv4 address that every node has for its workloads; zero: none.
func (p *Plan) resolver() netip.Addr {
	for _, r := range p.Routes {
		if r.Type == ToHost && r.Prefix.Addr().Is4() {
			return r.Prefix.Addr()
		}
	}
	return netip.Addr{}
}

// addrIn returns the address of a link in a subnet; zero: it has none.
func (k *netlinkKernel) addrIn(index int, subnet netip.Prefix) (netip.Addr, error) {
	addrs, err := hostaddr.Read(k.h, nil, netlink.FAMILY_V4)
	if err != nil {
		return netip.Addr{}, fmt.Errorf("list addresses: %w", err)
	}
	for _, a := range addrs {
		if ip := a.IP(); a.Link == index && subnet.Masked().Contains(ip) {
			return ip, nil
		}
	}
	return netip.Addr{}, nil
}

// Unplug removes a link on a network card from a network namespace, which may be gone, or without one
// from the node's own.
func (o *Overlay) Unplug(path, ifName string) error {
	k, err := o.netlink()
	if err != nil {
		return err
	}
	if path == "" {
		return k.DelLink(ifName)
	}
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return netns.In(path, func() error {
		l, err := netlink.LinkByName(ifName)
		if err == nil && link.IsOurs(l) && link.RoleOf(l.Type()) == link.Wanted {
			err = netlink.LinkDel(l)
		}
		return unlessGone(err)
	})
}
