package lb

import (
	"net"
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// Table bridge nodenet drops frames by which a workload would pass for somebody
// else, before the bridge learns from them where a MAC is.
//
//	a port that we attached     has its own MAC and the addresses of its workload
//	one that others plugged in  see guest.go
//	a physical port, a LAN      may send anything, and so may a trusted one
//	a port of another bridge    may send anything, but not from a MAC of the others
//
// On an Ethernet segment, the MAC of a lease is behind no port of the other nodes. The lease follows a
// machine that moves: see package controller/leases.
//
// The bridge of a frame is unknown, since not every kernel has `meta ibrname`.

// fromWorkloadToHost passes what a workload sends through its gateway, with half the steps of chain origin. Its port
// leaves the responses of DHCP servers to that chain.
var fromWorkloadToHost = nft.Rule{nft.MatchReceiver{Host: true}, nft.In("sources", nft.Iif, nft.EtherSaddr, nft.V4.Saddr()),
	nft.MatchPortBelow{F: nft.Dport, Not: true, Port: 69}, nft.Accept}

// originChains are the rules for what comes in by a port.
func originChains() []nft.Chain {
	forge := nft.GoTo("forged")
	// Without an address a host asks for one, or whether it is free.
	none, none6 := host(netip.IPv4Unspecified()), host(netip.IPv6Unspecified())
	return append([]nft.Chain{
		{Name: "origin", Rules: []nft.Rule{
			{nft.In("sources", nft.Iif, nft.EtherSaddr, nft.V4.Saddr()), nft.GoTo("known")}, // one lookup for a known sender
			{nft.NotIn("kinds", nft.IifKind), nft.Return},                                   // a tunnel
			{nft.NotIn("ports", nft.EtherSaddr, nft.Iif), nft.Jump("moved")},
			{nft.In("guests", nft.Iif), nft.GoTo("guest")},
			{nft.NotIn("attached", nft.Iif), nft.Return},
			{nft.In("unnumbered", nft.Iif, nft.EtherSaddr), nft.Return},
			{nft.Jump("claims")},
			{nft.MatchAddr{F: nft.V6.Saddr(), Prefix: linkLocal}, nft.Return},
			{nft.MatchAddr{F: nft.V6.Saddr(), Not: true, Prefix: none6}, nft.NotIn("own6", nft.EtherSaddr, nft.Source6), forge},
		}},
		{Name: "known", Rules: []nft.Rule{{nft.MatchProto{Proto: nft.UDP}, nft.MatchPort{F: nft.Dport, Port: 68}, forge}}},
		{Name: "moved", Rules: []nft.Rule{
			{nft.In("kinds", nft.IifKind), nft.In("macs", nft.EtherSaddr), forge}, // a physical port has no kind
			{nft.In("attached", nft.Iif), nft.GoTo("stranger")},
		}},
		{Name: "claims", Rules: []nft.Rule{
			{nft.MatchTagged{Provider: true}, forge},
			{nft.MatchTagged{}, forge}, // Linux ignores tags of VLAN 0, and takes what is behind them
			// Router advertisements and redirects (RFC 4861 §4.2, §4.5).
			{nft.MatchICMP{V: nft.V6, First: 134, Last: 134}, forge},
			{nft.MatchICMP{V: nft.V6, First: 137, Last: 137}, forge},
			// Answers of DHCP servers, to clients of both versions.
			{nft.MatchProto{Proto: nft.UDP}, nft.MatchPort{F: nft.Dport, Port: 68}, forge},
			{nft.MatchProto{Proto: nft.UDP}, nft.MatchPort{F: nft.Dport, Port: 546}, forge},
			// ARP and neighbour advertisements: the MAC of an address.
			{nft.MatchAddr{F: nft.ArpAddr, Not: true, Prefix: none}, nft.NotIn("own", nft.ArpEther, nft.ArpAddr),
				nft.GoTo("stranger")},
			{nft.MatchICMP{V: nft.V6, First: 136, Last: 136}, nft.In("taken6", nft.Target6),
				nft.NotIn("own6", nft.EtherSaddr, nft.Target6), forge},
			// The source address of packets.
			{nft.MatchAddr{F: nft.V4.Saddr(), Not: true, Prefix: none}, nft.NotIn("own", nft.EtherSaddr, nft.V4.Saddr()),
				nft.GoTo("stranger")},
			{nft.MatchIPv6{Bridged: true}, nft.In("taken6", nft.Source6), nft.NotIn("own6", nft.EtherSaddr, nft.Source6), forge},
		}},
		strangerChain(), {Name: "forged", Rules: []nft.Rule{{nft.Count{}, nft.Drop}}},
	}, guestChains()...)
}

var linkLocal = netip.MustParsePrefix("fe80::/10")

// pluggable are the kinds of links by which workloads are on a bridge.
var pluggable = nft.SetOf("kinds", []nft.Kind{nft.KindIfname}, []string{"tun", "veth"}, nft.Key(nil).Ifname)

// origins keeps the sets about this node's workloads.
type origins struct {
	env       *environment
	live      *liveSets
	workloads map[string][]*state.EndpointView // by attachment
	segments  map[string]bool                  // Ethernet segments, by network
	trusted   map[string]bool                  // those of them whose guests may send anything
	guests    Guests
}

func newOrigins(v *state.View, env *environment, live *liveSets) *origins {
	o := &origins{env: env, live: live, workloads: make(map[string][]*state.EndpointView),
		segments: make(map[string]bool), trusted: make(map[string]bool)}
	o.takeHost(v, 1)
	for e := range v.EndpointsOf(env.l.Self) {
		o.replace(nil, e)
	}
	o.addSegments(v)
	o.plug(env.l.Guests)
	return o
}

// takeHost adds d to the addresses of the host and its bridges.
func (o *origins) takeHost(v *state.View, d int) {
	env := o.env
	var taken []netip.Addr
	for _, a := range env.l.NodeAddrs {
		// These are on no bridge.
		if !a.IsLoopback() && !env.l.Range.Contains(a) && !env.l.Range6.Contains(a) {
			taken = append(taken, a)
		}
	}
	for i := range v.Networks {
		for _, s := range v.Networks[i].Subnets() {
			if !v.Networks[i].NoGateway && s.Gateway.IsValid() {
				taken = append(taken, s.Gateway)
			}
		}
		taken = append(taken, v.Networks[i].Routers()...)
		if v.Networks[i].ServesIPv6() {
			taken = append(taken, state.Router6)
		}
	}
	for _, a := range taken {
		o.take(a, d)
	}
}

// replace puts one endpoint in place of another. The other interfaces of the
// workload send from its addresses too: Linux answers from the address that was
// asked, by the interface that the route names.
func (o *origins) replace(old, now *state.EndpointView) {
	for _, e := range []*state.EndpointView{old, now} {
		if e == nil || e.Owner != o.env.l.Self || e.MAC == "" {
			continue
		}
		id := e.ID
		if !e.Lease {
			id = spec.AttachmentID(id)
		}
		all := o.workloads[id]
		o.count(all, -1)
		all = slices.DeleteFunc(slices.Clone(all), func(x *state.EndpointView) bool { return x.ID == e.ID })
		if e == now {
			all = append(all, e)
		}
		o.count(all, 1)
		if o.workloads[id] = all; len(all) == 0 {
			delete(o.workloads, id)
		}
	}
}

// count adds d to the elements of a workload.
func (o *origins) count(interfaces []*state.EndpointView, d int) {
	for _, e := range interfaces {
		mac, ok := parseMAC(e.MAC)
		if !ok {
			continue
		}
		if e.HostIf != "" {
			o.live[setAttached][nft.V4].count(nft.Elem{Key: string(nft.Key(nil).Ifname(e.HostIf))}, d)
			if e.Standby() { // its port sends nothing, or the switches would look for the machine here
				continue
			}
			o.behind(mac, e.HostIf, d)
			if e.Mode == spec.ModeLink {
				o.live[setLinks][nft.V4].count(nft.Elem{Key: string(nft.Key(nil).Ifname(e.HostIf).Ether(mac))}, d)
			}
		}
		for _, a := range e.Addrs {
			o.take(a, d)
			if e.Pending() && e.Kind == state.EndpointDocker {
				o.live.count(setPending, a, nft.Key(nil).Addr(a), "", d)
			}
			if to := o.env.l.LANs[e.Network]; len(to) == 6 && a.Is4() {
				o.live.count(setLANs, a, nft.Key(nil).Addr(a), string(nft.Key(nil).Ether([6]byte(to))), d)
			}
			if o.env.onLAN[e.Network] && a.Is4() && !e.Lease {
				o.live.count(setOnLAN, a, nft.Key(nil).Addr(a), "", d)
			}
		}
		for _, x := range interfaces {
			for _, a := range x.Addrs {
				o.live.count(setOwn, a, nft.Key(nil).Ether(mac).Addr(a), "", d)
				if e.HostIf != "" && a.Is4() {
					o.live[setSources][nft.V4].count(nft.Elem{Key: string(nft.Key(nil).Ifname(e.HostIf).Ether(mac).Addr(a))}, d)
				}
			}
		}
	}
}

// take notes that somebody has an address.
func (o *origins) take(a netip.Addr, d int) {
	if a.Is6() {
		o.live[setTaken][nft.V4].count(nft.Elem{Key: string(nft.Key(nil).Addr(a))}, d)
	}
}

// behind notes that a MAC is behind a port.
func (o *origins) behind(mac [6]byte, port string, d int) {
	o.live[setPortMACs][nft.V4].count(nft.Elem{Key: string(nft.Key(nil).Ether(mac).Ifname(port))}, d)
	o.live[setMACs][nft.V4].count(nft.Elem{Key: string(nft.Key(nil).Ether(mac))}, d)
}

func parseMAC(s string) (mac [6]byte, ok bool) {
	hw, err := net.ParseMAC(s)
	if err != nil || len(hw) != 6 {
		return mac, false
	}
	return [6]byte(hw), true
}
