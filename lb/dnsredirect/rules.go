package dnsredirect

import (
	"net/netip"

	"nodenet/lb/nft"
)

// These priorities precede the chains of Docker and of the container.
const (
	redirectDNAT = -110
	beforeSNAT   = 90
)

// intercepted is a set that is a flag: it has the address of Embedded, or nothing.
const intercepted = "intercepted"

var (
	embedded = netip.PrefixFrom(Embedded.Addr(), 32)

	udp     = nft.MatchProto{Proto: nft.UDP}
	tcp     = nft.MatchProto{Proto: nft.TCP}
	dnsPort = nft.MatchPort{F: nft.Dport, Port: Embedded.Port()}
)

func from(p netip.Prefix) nft.MatchAddr { return nft.MatchAddr{F: nft.V4.Saddr(), Prefix: p} }
func to(p netip.Prefix) nft.MatchAddr   { return nft.MatchAddr{F: nft.V4.Daddr(), Prefix: p} }
func notTo(p netip.Prefix) nft.MatchAddr {
	return nft.MatchAddr{F: nft.V4.Daddr(), Not: true, Prefix: p}
}

func (r Redirect) chains() []nft.Chain {
	output := nft.Chain{Name: "output", Type: "nat", Hook: "output", Priority: redirectDNAT, Rules: []nft.Rule{
		{from(embedded), to(probes), nft.Drop},
		{notTo(embedded), nft.Accept},
		{from(embedded), nft.Accept},
		{nft.In(intercepted, nft.V4.Daddr()), nft.Accept},
		{udp, dnsPort, nft.DNATPort{To: netip.AddrPortFrom(Embedded.Addr(), r.UDP)}},
		{tcp, dnsPort, nft.DNATPort{To: netip.AddrPortFrom(Embedded.Addr(), r.TCP)}},
	}}
	// A container may send all DNS to a proxy of its own, whose upstream is Docker's resolver. That would loop.
	raise := nft.Note{Fields: []nft.Field{nft.V4.Saddr()}, Set: intercepted}
	postrouting := nft.Chain{Name: "postrouting", Type: "nat", Hook: "postrouting", Priority: beforeSNAT, Rules: []nft.Rule{
		{from(embedded), notTo(embedded), nft.MatchDNAT{}, raise},
		{from(embedded), udp, nft.MatchPort{F: nft.Sport, Port: r.UDP}, to(embedded), nft.Drop}, // see IsDirect
	}}
	return []nft.Chain{output, postrouting}
}
