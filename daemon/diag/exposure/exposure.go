// Package exposure lists the targets on a node that the internet, each LAN and each device can reach. It traces one
// client of each through the packet rules in the kernel, and asks DNS and ingress for their verdicts. It sends no
// packet. The rules of other firewalls are not applied, so they may close more.
package exposure

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/controller/policy"
	"nodenet/daemon/controller/publish/sockets"
	"nodenet/ingress"
	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/overlay"
	"nodenet/overlay/host"
	"nodenet/spec"
)

// Node is one node at one moment.
type Node struct {
	View     *state.View
	Host     overlay.Local
	Config   *config.Node
	Rules    nft.Ruleset // as in the kernel
	Clients  *access.Clients
	Sockets  sockets.Host
	DNS      DNS
	Ingress  *ingress.Plan
	Forwards func(v6 bool) bool

	Announced []api.AnnouncedPrefix
}

// DNS is the node's server; see dns.Server.
type DNS interface {
	Zones(client netip.Addr, socket netip.AddrPort) (zones []string, listens bool)
	ACLPrefixes() []netip.Prefix
}

// maxTargets bounds the response of one node.
const maxTargets = 4000

// List returns the sources with their targets. from is a kind, name, interface or address of sources; empty: all.
func (n *Node) List(ctx context.Context, from string) ([]api.ExposureSource, error) {
	listeners, err := n.listeners()
	if err != nil {
		return nil, fmt.Errorf("list the host's sockets: %w", err)
	}
	sources := n.sources()
	_, byInterface := n.Host.Devices[from]
	byInterface = byInterface && !slices.Contains([]string{fromInternet, fromLAN, fromPrefix, fromDevice}, from)
	if !byInterface { // any source may also arrive on that one
		sources = n.selected(sources, from)
	}
	var clients []netip.Addr
	for _, s := range sources {
		clients = append(clients, s.client)
	}
	paths, err := host.PathsTo(clients)
	if err != nil {
		return nil, err
	}

	out, room := []api.ExposureSource{}, maxTargets
	add := func(s api.ExposureSource) {
		if byInterface && s.Interface != from && s.Name != from {
			return
		}
		shown := min(room, len(s.Reaches))
		s.Omitted = len(s.Reaches) - shown
		s.Reaches = s.Reaches[:shown]
		room -= shown
		out = append(out, s)
	}
	traced := slices.Clone(sources)
	for _, s := range sources {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		direct := n.targets(s, listeners)
		add(direct)
		for _, r := range n.routed(s, paths) {
			if slices.ContainsFunc(traced, func(o source) bool { return o.Prefix == r.Prefix && o.in == r.in }) {
				continue
			}
			traced = append(traced, r)
			if routed := n.targets(r, listeners); n.reachesMore(routed.Reaches, direct.Reaches) {
				add(routed)
			}
		}
	}
	return out, nil
}

// targets returns a source with all that it reaches.
func (n *Node) targets(s source, listeners []listener) api.ExposureSource {
	s.Reaches = []api.ExposureTarget{}
	w := walk{Node: n, source: s, forwards: n.Forwards(s.client.Is6()), index: map[targetKey]int{}}
	if s.Kind != fromDevice {
		w.Interface = s.in
	}
	if s.client.Is6() && s.client.IsLinkLocalUnicast() {
		w.withinLink()
	}
	if d := n.View.DeviceAt(s.client); d != nil {
		w.granted(d)
	}
	if !s.remote || w.nodeAddr.IsValid() {
		w.sockets(listeners)
		w.published()
	}
	if !s.remote { // its own node has translated the addresses of services
		w.services()
		w.beyond()
	}
	w.workloads()
	w.markRouted()
	return w.ExposureSource
}

// walk collects the targets of one source.
type walk struct {
	*Node
	source
	forwards bool
	nodeAddr netip.Addr        // at which a device or a link-local client reaches this node
	index    map[targetKey]int // in Reaches
}

type targetKey struct {
	kind, name string
	to         netip.Prefix
}

// withinLink prepares the walk of an IPv6 link-local client. No router forwards its packets (RFC 4291 section 2.5.6),
// but it reaches the host also where that has no other IPv6 address.
func (w *walk) withinLink() {
	w.forwards = false
	link, err := net.InterfaceByName(w.in)
	if err != nil {
		return // it has just been removed
	}
	addrs, _ := link.Addrs() // without them, the global addresses are listed
	for _, a := range addrs {
		if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().Is6() && p.Addr().IsLinkLocalUnicast() {
			node := *w.Node
			node.Rules.Addrs = append(slices.Clip(node.Rules.Addrs), p.Addr())
			w.Node = &node
			w.nodeAddr = p.Addr()
			return
		}
	}
}

// add records a target, or further ports of one.
func (w *walk) add(t api.ExposureTarget) {
	key := targetKey{t.Kind, t.Name, t.To}
	i, known := w.index[key]
	if !known {
		w.index[key], w.Reaches = len(w.Reaches), append(w.Reaches, t)
		return
	}
	for _, port := range t.Ports {
		if !slices.Contains(w.Reaches[i].Ports, port) {
			w.Reaches[i].Ports = append(w.Reaches[i].Ports, port)
		}
	}
}

// trace follows the client's first packet. slot chooses among the backends of a service. The policies that another
// node enforces come from the view.
func (w *walk) trace(to netip.Addr, proto uint8, port uint16, slot int) (_ nft.Verdict, arrives bool) {
	if to.BitLen() != w.client.BitLen() {
		return nft.Verdict{}, false
	}
	v := nft.Trace(w.Rules, nft.Packet{In: w.in, Src: w.client, Sport: 40000, Dst: to, Proto: proto, Dport: port,
		Rand: uint32(slot)})
	if v.Action != "accept" || !w.forwards && !slices.Contains(w.Rules.Addrs, v.Target.Addr()) {
		return v, false
	}
	if w.remote {
		return v, policy.Evaluate(w.View, w.client, v.Target, proto).Egress.Allowed
	}
	e := w.View.WorkloadAt(v.Target.Addr())
	if !v.DNAT || e == nil || e.Owner == w.View.Self {
		return v, true
	}
	if nw := w.View.Network(e.Network); nw != nil && nw.Internal {
		return v, false
	}
	from := w.client
	if v.Masquerade {
		from = w.Host.Advertise
	}
	return v, len(w.View.Policies) == 0 || policy.Evaluate(w.View, from, v.Target, proto).Ingress.Allowed
}

// nodeAddrs returns the node's addresses of the client's IP version, those on its own link first.
func (w *walk) nodeAddrs() []netip.Addr {
	if w.nodeAddr.IsValid() {
		return []netip.Addr{w.nodeAddr}
	}
	var near, far []netip.Addr
	for _, a := range w.Clients.Own {
		switch {
		case a.Is4() != w.client.Is4():
		case slices.ContainsFunc(w.Host.Devices[w.in].Addrs, func(p netip.Prefix) bool { return p.Addr() == a }):
			near = append(near, a)
		default:
			far = append(far, a)
		}
	}
	return append(near, far...)
}

// ports returns a range as ExposureTarget has it.
func ports(first, last uint16, protocol string) []spec.PolicyPort {
	return []spec.PolicyPort{{Protocol: protocol, First: first, Last: max(first, last)}}
}
