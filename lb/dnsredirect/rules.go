package dnsredirect

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

const (
	fallbackPrefix = "fallback-"
	// guardPrefix and an interface's name make the name of its guard chain, which also records that it has route_localnet.
	guardPrefix = fallbackPrefix + "guard-"
)

// maxExceptions keeps a transaction within the default buffers of a netlink socket.
const maxExceptions = 64

// Priorities. Those for NAT precede the chains of Docker and of the container.
const (
	beforeConntrack = -290
	redirectDNAT    = -110
	fallbackDNAT    = -105
	afterDNAT       = -90
	beforeSNAT      = 90
)

var (
	loopback  = netip.MustParsePrefix("127.0.0.0/8")
	localhost = netip.MustParsePrefix("127.0.0.1/32")
	embedded  = netip.PrefixFrom(Embedded.Addr(), 32)
	// excepted replaces localhost as the source of queries for Fallback.Except.
	excepted = netip.MustParsePrefix("127.78.1.1/32")
)

func (r Redirect) add(t *transaction) error {
	output := t.chain("output", nftables.ChainTypeNAT, nftables.ChainHookOutput, redirectDNAT)
	if r.Lease == 0 {
		t.FlushSet(t.lease)
		return nil
	}
	output(within(source, embedded), within(destination, renewals), raise(t.lease, r.Lease), drop)
	t.passOthers(output)
	output(query(unix.IPPROTO_UDP), raised(t.lease), dnat(Embedded.Addr(), r.UDP))
	output(query(unix.IPPROTO_TCP), raised(t.lease), dnat(Embedded.Addr(), r.TCP))

	// A container may send all DNS to a proxy of its own, whose upstream is Docker's resolver. That would loop.
	postrouting := t.chain("postrouting", nftables.ChainTypeNAT, nftables.ChainHookPostrouting, beforeSNAT)
	postrouting(within(source, embedded), outside(destination, embedded), translated(), raise(t.intercepted, 0))
	return nil
}

// passOthers adds the rules that end a chain for all packets that are never redirected.
func (t *transaction) passOthers(add appendRule) {
	add(outside(destination, embedded), accept)
	add(within(source, embedded), accept)
	add(raised(t.intercepted), accept)
}

func (f Fallback) add(t *transaction) {
	if f.Interface == "" {
		return
	}
	output := t.chain(fallbackPrefix+"output", nftables.ChainTypeNAT, nftables.ChainHookOutput, fallbackDNAT)
	t.passOthers(output)
	output(within(source, excepted), accept)
	output(query(unix.IPPROTO_UDP), dnat(f.Resolver, Embedded.Port()))
	output(query(unix.IPPROTO_TCP), dnat(f.Resolver, Embedded.Port()))

	postrouting := t.chain(fallbackPrefix+"postrouting", nftables.ChainTypeNAT, nftables.ChainHookPostrouting, beforeSNAT)
	postrouting(within(source, loopback), within(destination, netip.PrefixFrom(f.Resolver, 32)), statement{&expr.Masq{}})

	// With route_localnet, neighbours could reach what listens on the container's loopback (CVE-2020-8558).
	guard := t.chain(guardPrefix+f.Interface, nftables.ChainTypeNAT, nftables.ChainHookPrerouting, redirectDNAT)
	guard(arrivesOn(f.Interface), within(destination, loopback), drop)
	guard(arrivesOn(f.Interface), within(source, loopback), drop)

	if len(f.Except) > 0 {
		f.addExceptions(t)
	}
}

// addExceptions gives their queries another source, and so flows of their own. NAT decides once for each flow, but one
// socket may ask for all kinds of names.
func (f Fallback) addExceptions(t *transaction) {
	queries := t.chain(fallbackPrefix+"queries", nftables.ChainTypeFilter, nftables.ChainHookOutput, beforeConntrack)
	t.passOthers(queries)
	queries(raised(t.lease), accept)
	queries(outside(source, localhost), accept)
	for _, name := range f.Except[:min(len(f.Except), maxExceptions)] {
		if match, ok := asksFor(name); ok {
			queries(query(unix.IPPROTO_UDP), match, rewrite(source, excepted), accept)
		}
	}
	responses := t.chain(fallbackPrefix+"responses", nftables.ChainTypeFilter, nftables.ChainHookOutput, afterDNAT)
	responses(within(destination, excepted), rewrite(destination, localhost))
}

// appendRule adds a rule to one chain.
type appendRule func(...statement)

// chain adds a base chain, or empties it.
func (t *transaction) chain(name string, kind nftables.ChainType, hook *nftables.ChainHook, priority nftables.ChainPriority) appendRule {
	chain := t.AddChain(&nftables.Chain{Table: table, Name: name, Type: kind, Hooknum: hook, Priority: &priority})
	t.FlushChain(chain)
	return func(rule ...statement) {
		t.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: slices.Concat(rule...)})
	}
}
