package lb

import (
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/lb/nft"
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
func asksOther(v nft.Version) nft.Rule {
	if v == nft.V4 {
		return nft.Rule{nft.NotIn("own", nft.ArpEther, nft.ArpTarget)}
	}
	return nft.Rule{nft.MatchICMP{V: nft.V6, First: 135, Last: 135}, nft.NotIn("own6", nft.EtherSaddr, nft.Target6)}
}

func (t *Table) askRules(v nft.Version) (out []nft.Rule) {
	ask := asksOther(v)
	target, stations := [...]nft.Field{nft.V4: nft.ArpTarget, nft.V6: nft.Target6}[v], v.Name("stations")
	if t.segments {
		out = append(out, slices.Concat(ask,
			nft.Rule{nft.In("attached", nft.Iif), nft.Answer{V: v, Map: stations}, nft.Accept}))
	}
	if t.segments && v == nft.V6 {
		// The asker's own node answers for the router of machines with a lease. It is no station,
		// because an answer without the kernel's router flag would delete their default route.
		out = append(out, nft.Rule{nft.MatchICMP{V: nft.V6, First: 135, Last: 135}, nft.In("served", nft.Iif),
			nft.MatchAddr{F: nft.Target6, Prefix: host(state.Router6)}, nft.Drop})
	}
	out = append(out, slices.Concat(ask, nft.Rule{nft.Lift{Fields: []nft.Field{target}, Map: stations}}))
	if v == nft.V4 { // the client's own node is its DHCP server
		out = append(out, nft.Rule{nft.MatchProto{Proto: nft.UDP}, nft.MatchPort{F: nft.Dport, Port: 67},
			nft.MatchAddr{F: nft.V4.Daddr(), Prefix: everybody4},
			nft.In("served", nft.Iif), nft.Drop})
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
		o.segments[n.Name], o.trusted[n.Name] = true, n.Trusted
		for _, b := range o.env.l.Bridges {
			for _, r := range n.Routers() {
				if b.Network == n.Name && len(b.MAC) == 6 {
					o.live.count(setStations, r, nft.Key(nil).Addr(r), string(nft.Key(nil).Ether([6]byte(b.MAC))), 1)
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
		o.live.count(setStations, a, nft.Key(nil).Addr(a), string(nft.Key(nil).Ether(mac)), d)
	}
	// No machine that others plugged in here has this MAC.
	if e.HostIf != "" && !e.Lease || e.Lease && e.Owner != o.env.l.Self && !o.trusted[e.Network] {
		o.live[setMACs][nft.V4].count(nft.Elem{Key: string(nft.Key(nil).Ether(mac))}, d)
	}
}
