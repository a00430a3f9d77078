package lb

import (
	"net/netip"
	"reflect"

	"nodenet/lb/nft"
	"nodenet/spec"
)

// Guests are the ports that other programs plugged into our bridges, such as the taps
// of virtual machines. A guest has
//
//	its MAC            which is behind the port where it was first seen
//	IPv4 addresses     that were leased to the MAC, or are reserved for it
//	IPv6 addresses     that were leased to the MAC; others of the node's blocks and link-local ones,
//	                   each for the MAC that used it first
//
// Without an address it may ask for one. All other frames are dropped and reported: see
// stranger.go.
type Guests struct {
	Ports    []GuestPort
	Reserved []spec.Reservation
}

// GuestPort is a port with the MACs behind it.
type GuestPort struct {
	Name string
	MACs []string
}

// firstSeconds is for how long an IPv6 address stays with a silent guest.
const firstSeconds = 600

// guestSets are those that the rules below fill.
func (t *Table) guestSets() []nft.Set {
	return []nft.Set{
		nft.Intervals(nft.V6, "local", t.Local),
		{Name: "first6", Key: []nft.Kind{nft.KindRaw6}, Learned: maxLearned},
		{Name: "homes6", Key: []nft.Kind{nft.KindEther, nft.KindRaw6}, Learned: maxLearned},
		strangers[nft.V4], strangers[nft.V6],
		nft.SetOf("served", []nft.Kind{nft.KindIfname}, t.served, nft.Key(nil).Ifname),
	}
}

func guestChains() []nft.Chain {
	refuse, none6 := nft.GoTo("stranger"), host(netip.IPv6Unspecified())
	home, first := nft.Note{Fields: []nft.Field{nft.EtherSaddr, nft.Source6}, Set: "homes6", Seconds: firstSeconds},
		nft.Note{Fields: []nft.Field{nft.Source6}, Set: "first6", Seconds: firstSeconds}
	return []nft.Chain{
		{Name: "guest", Rules: []nft.Rule{
			{nft.Jump("claims")},
			{nft.MatchAddr{F: nft.V6.Saddr(), Not: true, Prefix: none6}, nft.GoTo("guest6")},
		}},
		{Name: "guest6", Rules: []nft.Rule{
			{nft.MatchICMP{V: nft.V6, First: 136, Last: 136}, nft.In("first6", nft.Target6),
				nft.NotIn("homes6", nft.EtherSaddr, nft.Target6), nft.NotIn("own6", nft.EtherSaddr, nft.Target6), refuse},
			// A leased address counts in any node's block, and whoever used it before.
			{nft.MatchIPv6{Bridged: true}, nft.In("own6", nft.EtherSaddr, nft.Source6), nft.Return},
			{nft.MatchAddr{F: nft.V6.Saddr(), Not: true, Prefix: linkLocal}, nft.NotIn("local6", nft.V6.Saddr()), refuse},
			{nft.MatchIPv6{Bridged: true}, nft.In("homes6", nft.EtherSaddr, nft.Source6), home, first, nft.Return},
			{nft.MatchIPv6{Bridged: true}, nft.In("first6", nft.Source6), refuse},
			{nft.MatchIPv6{Bridged: true}, home, first},
		}},
	}
}

// plug puts guests in place of those before.
func (o *origins) plug(now Guests) {
	if reflect.DeepEqual(o.guests, now) {
		return
	}
	o.countGuests(now, 1)
	o.countGuests(o.guests, -1)
	o.guests, o.env.l.Guests = now, now
}

func (o *origins) countGuests(g Guests, d int) {
	for _, p := range g.Ports {
		o.live[setGuests][nft.V4].count(nft.Elem{Key: string(nft.Key(nil).Ifname(p.Name))}, d)
		for _, m := range p.MACs {
			if mac, ok := parseMAC(m); ok {
				o.behind(mac, p.Name, d)
			}
		}
	}
	for _, r := range g.Reserved {
		if mac, ok := parseMAC(r.MAC); ok {
			o.live.count(setOwn, r.Addr, nft.Key(nil).Ether(mac).Addr(r.Addr), "", d)
		}
	}
}
