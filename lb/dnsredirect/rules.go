package dnsredirect

import (
	"net/netip"
	"time"

	"github.com/miekg/dns"

	"nodenet/lb/nft"
)

const (
	fallbackPrefix = "fallback-"
	// guardPrefix and an interface's name make the name of its guard chain, which also records that it has route_localnet.
	guardPrefix = fallbackPrefix + "guard-"
)

// maxExceptions bounds the rules that each query of a fallback passes.
const maxExceptions = 64

// Priorities. Those for NAT precede the chains of Docker and of the container.
const (
	beforeConntrack = -290
	redirectDNAT    = -110
	fallbackDNAT    = -105
	afterDNAT       = -90
	beforeSNAT      = 90
)

// Each set is a flag: it has the address of Embedded, or nothing.
const (
	lease       = "lease"
	intercepted = "intercepted"
)

var (
	loopback  = netip.MustParsePrefix("127.0.0.0/8")
	localhost = netip.MustParsePrefix("127.0.0.1/32")
	embedded  = netip.PrefixFrom(Embedded.Addr(), 32)
	// excepted replaces localhost as the source of queries for Fallback.Except.
	excepted = netip.MustParsePrefix("127.78.1.1/32")

	udp     = nft.MatchProto{Proto: nft.UDP}
	tcp     = nft.MatchProto{Proto: nft.TCP}
	dnsPort = nft.MatchPort{F: nft.Dport, Port: Embedded.Port()}
)

func from(p netip.Prefix) nft.MatchAddr { return nft.MatchAddr{F: nft.V4.Saddr(), Prefix: p} }
func notFrom(p netip.Prefix) nft.MatchAddr {
	return nft.MatchAddr{F: nft.V4.Saddr(), Not: true, Prefix: p}
}
func to(p netip.Prefix) nft.MatchAddr { return nft.MatchAddr{F: nft.V4.Daddr(), Prefix: p} }
func notTo(p netip.Prefix) nft.MatchAddr {
	return nft.MatchAddr{F: nft.V4.Daddr(), Not: true, Prefix: p}
}

// raise sets a flag by a packet from Embedded. A timeout of 0 never ends.
func raise(flag string, timeout time.Duration) nft.Note {
	return nft.Note{Fields: []nft.Field{nft.V4.Saddr()}, Set: flag, Seconds: uint32(timeout / time.Second)}
}

// raised matches packets to Embedded while a flag is set.
func raised(flag string) nft.MatchSet { return nft.In(flag, nft.V4.Daddr()) }

// passOthers returns the rules that end a chain for all packets that are never redirected.
func passOthers() []nft.Rule {
	return []nft.Rule{{notTo(embedded), nft.Accept}, {from(embedded), nft.Accept}, {raised(intercepted), nft.Accept}}
}

func (r Redirect) chains() []nft.Chain {
	output := nft.Chain{Name: "output", Type: "nat", Hook: "output", Priority: redirectDNAT}
	if r.Lease == 0 {
		return []nft.Chain{output}
	}
	output.Rules = []nft.Rule{{from(embedded), to(renewals), raise(lease, r.Lease), nft.Drop}}
	output.Rules = append(output.Rules, passOthers()...)
	output.Rules = append(output.Rules,
		nft.Rule{udp, dnsPort, raised(lease), nft.DNATPort{To: netip.AddrPortFrom(Embedded.Addr(), r.UDP)}},
		nft.Rule{tcp, dnsPort, raised(lease), nft.DNATPort{To: netip.AddrPortFrom(Embedded.Addr(), r.TCP)}})

	// A container may send all DNS to a proxy of its own, whose upstream is Docker's resolver. That would loop.
	postrouting := nft.Chain{Name: "postrouting", Type: "nat", Hook: "postrouting", Priority: beforeSNAT,
		Rules: []nft.Rule{{from(embedded), notTo(embedded), nft.MatchDNAT{}, raise(intercepted, 0)}}}
	return []nft.Chain{output, postrouting}
}

func (f Fallback) chains() []nft.Chain {
	if f.Interface == "" {
		return nil
	}
	resolver := nft.DNATPort{To: netip.AddrPortFrom(f.Resolver, Embedded.Port())}
	output := nft.Chain{Name: fallbackPrefix + "output", Type: "nat", Hook: "output", Priority: fallbackDNAT,
		Rules: append(passOthers(),
			nft.Rule{from(excepted), nft.Accept}, nft.Rule{udp, dnsPort, resolver}, nft.Rule{tcp, dnsPort, resolver})}
	postrouting := nft.Chain{Name: fallbackPrefix + "postrouting", Type: "nat", Hook: "postrouting", Priority: beforeSNAT,
		Rules: []nft.Rule{{from(loopback), to(netip.PrefixFrom(f.Resolver, 32)), nft.Masquerade{}}}}

	// With route_localnet, neighbours could reach what listens on the container's loopback (CVE-2020-8558).
	arrives := nft.MatchDevice{F: nft.Iif, Pattern: f.Interface}
	guard := nft.Chain{Name: guardPrefix + f.Interface, Type: "nat", Hook: "prerouting", Priority: redirectDNAT,
		Rules: []nft.Rule{{arrives, to(loopback), nft.Drop}, {arrives, from(loopback), nft.Drop}}}
	return append([]nft.Chain{output, postrouting, guard}, f.exceptions()...)
}

// exceptions gives their queries another source, and so flows of their own. NAT decides once for each flow, but one
// socket may ask for all kinds of names.
func (f Fallback) exceptions() []nft.Chain {
	if len(f.Except) == 0 {
		return nil
	}
	queries := nft.Chain{Name: fallbackPrefix + "queries", Type: "filter", Hook: "output", Priority: beforeConntrack,
		Rules: append(passOthers(), nft.Rule{raised(lease), nft.Accept}, nft.Rule{notFrom(localhost), nft.Accept})}
	for _, name := range f.Except[:min(len(f.Except), maxExceptions)] {
		if match, ok := asksFor(name); ok {
			queries.Rules = append(queries.Rules,
				nft.Rule{udp, dnsPort, match, nft.SetAddr{F: nft.V4.Saddr(), Addr: excepted.Addr()}, nft.Accept})
		}
	}
	responses := nft.Chain{Name: fallbackPrefix + "responses", Type: "filter", Hook: "output", Priority: afterDNAT,
		Rules: []nft.Rule{{to(excepted), nft.SetAddr{F: nft.V4.Daddr(), Addr: localhost.Addr()}}}}
	return []nft.Chain{queries, responses}
}

// asksFor matches the name of a UDP query, in that very spelling. False: no rule can.
func asksFor(name string) (_ nft.MatchBytes, ok bool) {
	const queryName = 8 + 12    // behind the headers of UDP and DNS
	packed := make([]byte, 128) // old kernels have one byte for the offset
	n, err := dns.PackDomainName(name, packed, 0, nil, false)
	if err != nil {
		return nft.MatchBytes{}, false
	}
	return nft.MatchBytes{Offset: queryName, Bytes: packed[:n]}, true
}
