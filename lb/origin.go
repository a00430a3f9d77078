package lb

import (
	"net"
	"net/netip"
	"slices"

	"nodenet/internal/state"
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
// The bridge of a frame is unknown, since not every kernel has `meta ibrname`.

// originChains are the rules for what comes in by a port.
func originChains() []Chain {
	forge := goTo("forged")
	// Without an address a host asks for one, or whether it is free.
	none, none6 := host(netip.IPv4Unspecified()), host(netip.IPv6Unspecified())
	return append([]Chain{
		{Name: "origin", Rules: []Rule{
			{in("sources", iif, ether, V4.saddr()), goTo("known")}, // nearly all frames cost one lookup
			{notIn("kinds", kind), goBack},                         // a tunnel
			{notIn("ports", ether, iif), jump("moved")},
			{in("guests", iif), goTo("guest")},
			{notIn("attached", iif), goBack},
			{in("unnumbered", iif, ether), goBack},
			{jump("claims")},
			{MatchAddr{F: V6.saddr(), Prefix: linkLocal}, goBack},
			{MatchAddr{F: V6.saddr(), Not: true, Prefix: none6}, notIn("own6", ether, source6), forge},
		}},
		{Name: "known", Rules: []Rule{{MatchProto{UDP}, MatchPort{dport, 68}, forge}}},
		{Name: "moved", Rules: []Rule{
			{in("kinds", kind), in("macs", ether), forge}, // a physical port has no kind
			{in("attached", iif), goTo("stranger")},
		}},
		{Name: "claims", Rules: []Rule{
			{MatchTagged{Provider: true}, forge},
			{MatchTagged{}, forge}, // Linux ignores tags of VLAN 0, and takes what is behind them
			// Router advertisements and redirects (RFC 4861 §4.2, §4.5).
			{MatchICMP{V6, 134, 134}, forge},
			{MatchICMP{V6, 137, 137}, forge},
			// Answers of DHCP servers, to clients of both versions.
			{MatchProto{UDP}, MatchPort{dport, 68}, forge},
			{MatchProto{UDP}, MatchPort{dport, 546}, forge},
			// ARP and neighbour advertisements: the MAC of an address.
			{MatchAddr{F: arpAddr, Not: true, Prefix: none}, notIn("own", arpEther, arpAddr), goTo("stranger")},
			{MatchICMP{V6, 136, 136}, in("taken6", target6), notIn("own6", ether, target6), forge},
			// The source address of packets.
			{MatchAddr{F: V4.saddr(), Not: true, Prefix: none}, notIn("own", ether, V4.saddr()), goTo("stranger")},
			{MatchIPv6{Bridged: true}, in("taken6", source6), notIn("own6", ether, source6), forge},
		}},
		strangerChain(), {Name: "forged", Rules: []Rule{{Count{}, drop}}},
	}, guestChains()...)
}

var linkLocal = netip.MustParsePrefix("fe80::/10")

// pluggable are the kinds of links by which workloads are on a bridge.
var pluggable = setOf("kinds", []Kind{KindIfname}, []string{"tun", "veth"}, key(nil).ifname)

// origins keeps the sets about this node's workloads.
type origins struct {
	env       *environment
	live      *liveSets
	workloads map[string][]*state.EndpointView // by attachment
	segments  map[string]bool                  // Ethernet segments, by network
	guests    Guests
}

func newOrigins(v *state.View, env *environment, live *liveSets) *origins {
	o := &origins{env: env, live: live, workloads: make(map[string][]*state.EndpointView), segments: make(map[string]bool)}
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
	}
	for _, a := range taken {
		o.take(a, 1)
	}
	for e := range v.EndpointsOf(env.l.Self) {
		o.replace(nil, e)
	}
	o.addSegments(v)
	o.plug(env.l.Guests)
	return o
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
			o.live[setAttached][V4].count(Elem{Key: string(key(nil).ifname(e.HostIf))}, d)
			o.behind(mac, e.HostIf, d)
			if e.Mode == spec.ModeLink {
				o.live[setLinks][V4].count(Elem{Key: string(key(nil).ifname(e.HostIf).ether(mac))}, d)
			}
		}
		for _, a := range e.Addrs {
			o.take(a, d)
			if e.Pending() && e.Kind == state.EndpointDocker {
				o.live.count(setPending, a, key(nil).addr(a), "", d)
			}
			if to := o.env.l.LANs[e.Network]; len(to) == 6 && a.Is4() {
				o.live.count(setLANs, a, key(nil).addr(a), string(key(nil).ether([6]byte(to))), d)
			}
		}
		for _, x := range interfaces {
			for _, a := range x.Addrs {
				o.live.count(setOwn, a, key(nil).ether(mac).addr(a), "", d)
				if e.HostIf != "" && a.Is4() {
					o.live[setSources][V4].count(Elem{Key: string(key(nil).ifname(e.HostIf).ether(mac).addr(a))}, d)
				}
			}
		}
	}
}

// take notes that somebody has an address.
func (o *origins) take(a netip.Addr, d int) {
	if a.Is6() {
		o.live[setTaken][V4].count(Elem{Key: string(key(nil).addr(a))}, d)
	}
}

// behind notes that a MAC is behind a port.
func (o *origins) behind(mac [6]byte, port string, d int) {
	o.live[setPortMACs][V4].count(Elem{Key: string(key(nil).ether(mac).ifname(port))}, d)
	o.live[setMACs][V4].count(Elem{Key: string(key(nil).ether(mac))}, d)
}

func parseMAC(s string) (mac [6]byte, ok bool) {
	hw, err := net.ParseMAC(s)
	if err != nil || len(hw) != 6 {
		return mac, false
	}
	return [6]byte(hw), true
}
