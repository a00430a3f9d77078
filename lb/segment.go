package lb

import (
	"net/netip"
	"slices"

	"nodenet/internal/state"
)

// On an Ethernet segment a workload's question for the MAC of a known address is answered on its own node. One
// by another machine there gets the MAC of the machine that has the address: the others do not see it, on
// whichever node they are. All else to everybody stays so: questions for unknown addresses, and announcements,
// by which neighbours learn at once that an address has moved. (The kernel's own way, neigh_suppress, would
// hold those back.)
//
// The gateway is on every node, and means the nearest one.

var everybody4 = host(netip.AddrFrom4([4]byte{255, 255, 255, 255}))

// asksOther matches a question for the MAC of an address that is not the sender's own.
func asksOther(v Version) Rule {
	if v == V4 {
		return Rule{notIn("own", arpEther, arpTarget)}
	}
	return Rule{MatchICMP{V6, 135, 135}, notIn("own6", ether, target6)}
}

func (t *Table) askRules(v Version) (out []Rule) {
	ask := asksOther(v)
	target, stations := [...]Field{V4: arpTarget, V6: target6}[v], v.name("stations")
	if t.segments {
		out = append(out, slices.Concat(ask, Rule{in("attached", iif), Answer{v, stations}, accept}))
	}
	out = append(out, slices.Concat(ask, Rule{Lift{[]Field{target}, stations}}))
	if v == V4 { // the client's own node is its DHCP server
		out = append(out, Rule{MatchProto{UDP}, MatchPort{dport, 67}, MatchAddr{F: V4.daddr(), Prefix: everybody4},
			in("served", iif), drop})
	}
	return out
}

// addSegments adds the machines on Ethernet segments.
func (o *origins) addSegments(v *state.View) {
	for i := range v.Networks {
		n := &v.Networks[i]
		if !n.Ethernet() {
			continue
		}
		o.segments[n.Name] = true
		for _, b := range o.env.l.Bridges {
			for _, r := range n.Routers() {
				if b.Network == n.Name && len(b.MAC) == 6 {
					o.live.count(setStations, r, key(nil).addr(r), string(key(nil).ether([6]byte(b.MAC))), 1)
				}
			}
		}
		for e := range v.EndpointsOn(n.Name) {
			o.station(e, 1)
		}
	}
}

// station adds d to the elements of a machine, which may be on any node.
func (o *origins) station(e *state.EndpointView, d int) {
	if e == nil || !o.segments[e.Network] || e.Refused != "" {
		return
	}
	mac, ok := parseMAC(e.MAC)
	if !ok {
		return
	}
	for _, a := range e.Addrs {
		o.live.count(setStations, a, key(nil).addr(a), string(key(nil).ether(mac)), d)
	}
	if e.HostIf != "" && !e.Lease { // no machine that others plugged in has this MAC
		o.live[setMACs][V4].count(Elem{Key: string(key(nil).ether(mac))}, d)
	}
}
