package cluster

import (
	"net/netip"
	"slices"
	"strings"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/internal/state"
	"nodenet/spec"
)

// lan is an origin that a DHCP network brings: its domain, or one of its reverse zones.
type lan struct {
	origin  string
	domain  string
	network string // empty: several networks share the origin
	local   bool   // the default upstream has no names in it
}

// maxReverseZones of one prefix: every query is compared with every origin. A prefix with more, or with only a part
// of a /24, has its PTR records without a zone of its own.
const maxReverseZones = 16

// addLANs adds the origins of the networks with a domain. A domain inside the cluster zone is only a search path.
func (z *zone) addLANs(v *state.View) {
	add := func(l lan) {
		if o := z.lanAt(l.origin); o != nil {
			o.network, o.local = "", o.local || l.local
		} else if !slices.Contains(z.origins, l.origin) {
			z.lans, z.origins = append(z.lans, l), append(z.origins, l.origin)
		}
	}
	for _, n := range v.LeaseZones {
		domain := n.Domain + "."
		if n.Domain == "" || plugin.IsReverse(domain) || len(z.opt.forward.Match(domain)) > len(".") ||
			!z.opt.exposes(n.Namespace) {
			continue
		}
		add(lan{domain, domain, n.Network, n.LocalDomain || plugin.InZone("home.arpa.", domain)}) // RFC 8375
		for _, p := range []netip.Prefix{n.Prefix, n.Prefix6} {
			if !p.IsValid() || p.Addr().Is4() && p.Bits() > 24 {
				continue
			}
			if zones := plugin.ReverseZones(p); len(zones) <= maxReverseZones {
				for _, origin := range zones {
					add(lan{origin, domain, n.Network, n.LocalDomain})
				}
			}
		}
	}
}

// lanAt returns the LAN's zone with an origin, or nil.
func (z *zone) lanAt(origin string) *lan {
	for i := range z.lans {
		if z.lans[i].origin == origin {
			return &z.lans[i]
		}
	}
	return nil
}

// lanOf returns the LAN's zone that a name lies in, or nil.
func (z *zone) lanOf(name string) *lan { return z.lanAt(z.origins.Match(name)) }

// hyphenated returns the name that a DHCP client has if it calls itself like my_nas, or "". l may be nil.
func (z *zone) hyphenated(l *lan, name string) string {
	if l == nil || strings.IndexByte(name, '_') < 1 {
		return ""
	}
	if other := strings.ReplaceAll(name, "_", "-"); z.names.get(other) != nil {
		return other
	}
	return ""
}

// lanApex adds SOA and NS, and in a domain the fixed names.
func (b *sources) lanApex(l *lan) {
	ns := plugin.Under("ns.dns", l.domain)
	if l.origin != "local." { // that SOA would make clients turn multicast DNS off
		b.record(l.origin, layerLANApex, wire.TypeSOA, "")
	}
	b.named(l.origin, layerLANApex, wire.TypeNS, ns)
	if l.origin != l.domain {
		return
	}
	for _, a := range b.opt.ns { // unless there is an address on the LAN
		b.address(ns, a)
	}
	for i := range b.view.LeaseZones {
		if n := &b.view.LeaseZones[i]; n.Domain+"." == l.domain {
			b.lanPointer(n.DNSAddress, layerLANAlias, b.lanHost(n, layerLANHost, "ns.dns", n.DNSAddress))
		}
	}
	for _, a := range []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1}), netip.IPv6Loopback()} {
		b.addressIn(layerLANHost, plugin.Under("localhost", l.domain), a) // a search path leads there
	}
}

// lanHost adds an address record to the domain of a network, which may be nil, and returns its name. Empty: there is
// no such zone, or the name is the origin of another one.
func (b *sources) lanHost(n *state.LeaseZone, l layer, host string, a netip.Addr) string {
	if n == nil || n.Domain == "" || !a.IsValid() {
		return ""
	}
	name := host + "." + n.Domain + "."
	if in := b.zone.lanOf(name); in == nil || in.origin != name[len(host)+1:] {
		return ""
	}
	b.addressIn(l, name, a)
	return name
}

// lanPointer adds a PTR record, whatever the directive's reverse zones. An empty target adds none.
func (b *sources) lanPointer(a netip.Addr, l layer, target string) {
	if target != "" {
		b.named(plugin.ReverseName(a.Unmap()), l, wire.TypePTR, target)
	}
}

// lanNode adds a node to each domain. A dead node keeps its name: that is when somebody wants to log in.
func (b *sources) lanNode(node *state.NodeView, host string) {
	for i := range b.view.LeaseZones {
		n := &b.view.LeaseZones[i]
		for _, a := range node.HostAddrs() {
			if n.OnLink && !n.Prefix.Contains(a) || !n.OnLink && a != node.Advertise {
				continue
			}
			if name := b.lanHost(n, layerLANHost, host, a); n.OnLink {
				b.lanPointer(a, layerLANHost, name)
			}
			if node.Self && !n.DNSAddress.IsValid() {
				b.lanHost(n, layerLANHost, "ns.dns", a)
			}
		}
	}
}

// reservation adds the name of a reserved address, with or without a lease.
func (b *sources) reservation(r *spec.Reservation) {
	b.lanPointer(r.Addr, layerLANHost, b.lanHost(b.view.LeaseZone(r.Network), layerLANReserved, r.Host(), r.Addr))
}

// lanEndpoint adds an endpoint to its network's domain, if it is a DHCP client or in their namespace.
func (b *sources) lanEndpoint(e *state.EndpointView, hosts []string, a netip.Addr) {
	n, l := b.view.LeaseZone(e.Network), layerLANWorkload
	if n == nil || e.Namespace != n.Namespace && !e.Leases() {
		return
	}
	if e.Lease {
		l = layerLANLease
	}
	for i, host := range hosts {
		if name := b.lanHost(n, l, host, a); i == 0 && (e.Lease || e.Leases()) {
			b.lanPointer(a, l, name)
		}
	}
}

// renamed returns what replaces the name of a lease if that is protected, or else "". The DHCP server renames it in
// the same way, but the lease may be older than the protection, imported, or from an older node.
func (b *sources) renamed(e *state.EndpointView) string {
	host := plugin.Label(e.Name)
	if !e.Lease || len(e.Addrs) == 0 || !b.view.HostProtected(e.Network, host, e.MAC, e.Addrs[0]) {
		return ""
	}
	end := "-at-" + dashed(e.Addrs[0])
	host = strings.TrimSuffix(host, end)
	return host[:min(len(host), 63-len(end))] + end
}

// renameLeases derives the unchanged leases again whose names became protected, or free.
func renameLeases(minus, plus *sources, changes []state.Change[state.EndpointView]) {
	done := make(map[*state.EndpointView]bool, len(changes))
	for _, c := range changes {
		done[c.New] = true
	}
	for _, n := range plus.view.LeaseZones {
		for e := range plus.view.EndpointsOn(n.Network) {
			if e.Lease && !done[e] && minus.renamed(e) != plus.renamed(e) {
				minus.endpoint(e)
				plus.endpoint(e)
			}
		}
	}
}
