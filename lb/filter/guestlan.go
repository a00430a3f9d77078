package filter

import (
	"net/netip"
	"slices"

	"nodenet/lb/nft"
)

// GuestLANs are the guest LANs on which the host has no address. Their machines learn its MAC from `dns_address`, and
// could send it packets for any destination.
type GuestLANs struct {
	Bridges []string
	Subnets []netip.Prefix // DNS tells guests by their source address
	DNS     []netip.Prefix // the floating IPs of this node's DNS server, on all LANs
}

func (g *GuestLANs) sets() []nft.Set {
	var switched []Crossing
	for _, b := range g.Bridges {
		switched = append(switched, Crossing{b, b})
	}
	return slices.Concat([]nft.Set{links("guestlans", g.Bridges...), Crossings("guestswitched", switched)},
		addresses("guestsubnets", g.Subnets), addresses("landns", g.DNS))
}

var fromGuestLAN = nft.In("guestlans", nft.Iif)

// Forward returns the rules for forwarded packets. They leave alone what br_netfilter shows of the LAN's own traffic.
func (g *GuestLANs) Forward() []nft.Rule {
	if len(g.Bridges) == 0 {
		return nil
	}
	return []nft.Rule{{fromGuestLAN, nft.NotIn("guestswitched", nft.Iif, nft.Oif), nft.Jump("guest")}}
}

// Input returns the rules for packets to the host.
func (g *GuestLANs) Input() (rules []nft.Rule) {
	if len(g.Bridges) > 0 {
		rules = append(rules, nft.Rule{fromGuestLAN, nft.Jump("guest")})
	}
	// An IPv6 `dns_address` is local, so every program that listens on all addresses would be reachable there.
	if slices.ContainsFunc(g.DNS, func(p netip.Prefix) bool { return p.Addr().Is6() }) {
		rules = append(rules, nft.Rule{nft.In("landns6", nft.V6.Daddr()), inL4, nft.Jump("dns_only")})
	}
	return rules
}

// guestLANChains drop the new connections of guests, except for DNS.
func guestLANChains() []nft.Chain {
	dns, drop := nft.MatchPort{F: nft.Dport, Port: 53}, nft.Rule{nft.GoTo(UntrustedChain)}
	guest := []nft.Rule{{nft.In("lanworkloads", nft.V4.Saddr()), nft.Return},
		{nft.MatchICMP{V: nft.V6, First: 130, Last: 136}, nft.Return}} // multicast listener and neighbour discovery
	for _, v := range nft.Versions {
		guest = append(guest, nft.Rule{nft.In(v.Name("guestsubnets"), v.Saddr()), nft.In(v.Name("landns"), v.OrigDaddr()),
			inL4, dns, nft.Return})
	}
	return []nft.Chain{{Name: "guest", Rules: append(guest, drop)},
		{Name: "dns_only", Rules: []nft.Rule{{inL4, dns, nft.Return}, drop}}}
}
