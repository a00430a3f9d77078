package exposure

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/daemon/controller/policy"
	"nodenet/daemon/controller/publish/sockets"
	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec"
	"nodenet/spec/word"
)

// listener is a socket that other machines may reach.
type listener struct {
	sockets.Socket
	program string
	ours    bool
	only    string // the interface that it is bound to; empty: none
}

func (n *Node) listeners() (out []listener, _ error) {
	all, err := n.Sockets.Bound()
	all = slices.DeleteFunc(all, func(s sockets.Socket) bool {
		return !s.At.Addr().IsUnspecified() && !s.At.Addr().IsGlobalUnicast()
	})
	slices.SortFunc(all, func(a, b sockets.Socket) int {
		return cmp.Or(cmp.Compare(a.At.Port(), b.At.Port()), a.At.Compare(b.At), cmp.Compare(a.Proto, b.Proto))
	})
	var inodes []uint32
	for _, s := range all {
		inodes = append(inodes, s.Inode)
	}
	owners := n.Sockets.Owners(inodes...)
	own := n.Sockets.Own()
	names := map[uint32]string{}
	links, _ := net.Interfaces() // without names, each socket counts on all interfaces
	for _, link := range links {
		names[uint32(link.Index)] = link.Name
	}
	for _, s := range all {
		out = append(out, listener{Socket: s, program: owners[s.Inode], ours: own[s.Inode], only: names[s.Link]})
	}
	return out, err
}

// sockets adds the node's own servers, at its address and at the shared ones that are translated to them.
func (w *walk) sockets(listeners []listener) {
	self, own := cmp.Or(w.View.NodeByID(w.View.Self), new(state.NodeView)), w.nodeAddrs()
	shared := append(w.View.FloatingAddrs(state.RoleIngress), self.FloatingAddrs(state.RoleDNS)...)
	for _, l := range listeners {
		if l.only != "" && l.only != w.in {
			continue
		}
		bound, wildcard := l.At.Addr().Unmap(), l.At.Addr().IsUnspecified()
		addrs := []netip.Addr{bound}
		if wildcard {
			if w.client.Is4() && l.V6 || w.client.Is6() && bound.Is4() {
				continue
			}
			addrs = own[:min(1, len(own))]
		}
		for _, a := range slices.Concat(addrs, shared) {
			v, arrives := w.trace(a, word.ProtocolNumber(l.Proto), l.At.Port(), 0)
			if to := v.Target.Addr(); arrives && v.Target.Port() == l.At.Port() &&
				(to == bound || wildcard && slices.Contains(own, to)) {
				w.server(&l, a, self)
			}
		}
	}
}

// server adds what a listener serves to the client at an address.
func (w *walk) server(l *listener, at netip.Addr, self *state.NodeView) {
	port := l.At.Port()
	add := func(kind, name, note string) {
		w.add(api.ExposureTarget{Kind: kind, Name: name, To: access.Single(at), Ports: ports(port, 0, l.Proto), Note: note})
	}
	zones, isDNS := w.DNS.Zones(w.client, l.At)
	switch web, relayed := w.Config.Ingress, w.relayedBy(l); {
	case relayed.IsValid():
		if policy.AdmitsProxied(w.View, w.client, relayed, word.ProtocolNumber(l.Proto)) {
			add("published", w.View.WorkloadAt(relayed.Addr()).Title(), "relayed to IPv4")
		}
	case l.ours && isDNS:
		if len(zones) > 0 {
			add("dns", strings.Join(zones, " "), "")
		}
	case l.ours && l.Proto == "tcp" && (port == web.HTTP || port == web.HTTPS):
		for _, r := range w.Ingress.Admitting(w.client) {
			note := ""
			if len(r.Users) > 0 || r.Authenticated() {
				note = "after a login"
			}
			if r.Source == spec.FromWebUI {
				note = "the web UI, after a login"
			}
			add("ingress", r.Key(), note)
		}
	case l.Proto == "udp" && slices.Contains(self.TunnelPorts, port):
		if open := w.openTunnels(at, port); open != nil {
			add("cluster", "vxlan", "unauthenticated: anyone can send packets into "+word.List(open, 3))
		}
	case slices.Contains(self.ListenPorts(), spec.Port{Protocol: l.Proto, Port: port}):
		add("cluster", "membership", "needs the cluster's secret or a key")
	default:
		add("host", l.program, "")
	}
}

// relayedBy returns the IPv4 target of the published port that a listener serves over IPv6; invalid: it is no such one.
func (w *walk) relayedBy(l *listener) netip.AddrPort {
	if !w.View.PublishIPv6 || !l.ours || !l.V6 || !l.At.Addr().IsUnspecified() {
		return netip.AddrPort{}
	}
	for _, p := range w.View.Publishes {
		if port := l.At.Port(); !p.HostAddr.IsValid() && p.Target.Is4() && p.Protocol == l.Proto && p.HostPort <= port &&
			port <= p.LastPort() {
			return netip.AddrPortFrom(p.Target, p.Port+port-p.HostPort)
		}
	}
	return netip.AddrPort{}
}

// openTunnels returns the networks that accept VXLAN packets of the client on a port.
func (w *walk) openTunnels(at netip.Addr, port uint16) (names []string) {
	for i := range w.View.Networks {
		n := &w.View.Networks[i]
		p := nft.Packet{In: w.in, Src: w.client, Dst: at, Proto: nft.UDP, Dport: port, VNI: n.TunnelID}
		if n.Encapsulates() && n.TunnelPort() == port && nft.Trace(w.Rules, p).Action == "accept" {
			names = append(names, n.Name)
		}
	}
	return names
}
