package dns

import (
	"fmt"
	"slices"
	"strings"

	wire "github.com/miekg/dns"

	"nodenet/config"
	"nodenet/dns/plugin"
	"nodenet/dns/plugin/local"
)

// Some directives deviate from CoreDNS on purpose, and Nodefiles rely on that. Each reports it to Setup.Deviates, and
// does as CoreDNS does in a block with this directive. test/systems/coredns verifies both.
const corednsCompat = "coredns_compat"

// ownDirectives show that a block was written for nodenet.
var ownDirectives = []string{"blocklist", "cluster", clusterUpstreams, "ratelimit", "search"}

// Deviations returns a line for each block that may come from a Corefile and has another meaning there, and one each
// for the addresses, the clients and the remaining differences of such blocks. None of them is a fault.
func Deviations(servers []config.Server) (lines []string) {
	blocks, _, _ := parseServers(servers)
	var pasted, unbound, private []*block
	for _, b := range blocks {
		isOwn := slices.ContainsFunc(b.server.Directives, func(d config.Directive) bool {
			return slices.Contains(ownDirectives, d.Name)
		})
		if isOwn && !b.isWrittenWith(corednsCompat) {
			continue
		}
		pasted = append(pasted, b)
		if len(b.bind) == 0 && len(b.loopback) == 0 {
			unbound = append(unbound, b)
		}
		if !b.aclDecidesAll() && (b.has("forward") || b.has("cluster") || b.has("secondary")) {
			private = append(private, b)
		}
		if len(b.deviations) > 0 {
			lines = append(lines, fmt.Sprintf("%s: %s: unlike in CoreDNS, %s; for CoreDNS's behavior, add `%s`",
				b.server.Pos, b.name, strings.Join(b.deviations, "; "), corednsCompat))
		}
	}
	if len(unbound) > 0 {
		lines = append(lines, unbound[0].server.Pos.String()+": unlike in CoreDNS, a block without `bind` listens only "+
			"on nodenet's own addresses, not on loopback or other interfaces; add `bind 0.0.0.0 ::` to each block, "+
			"or `bind ADDRESS...` if a server such as systemd-resolved has the same port")
	}
	if len(private) > 0 {
		lines = append(lines, private[0].server.Pos.String()+": unlike in CoreDNS, a block that forwards or has private "+
			"names serves only trusted clients; for others, add `acl { allow net PREFIX }` at its end")
	}
	if len(pasted) > 0 {
		lines = append(lines, remainingNotice(pasted))
	}
	return lines
}

// aclDecidesAll reports whether no query is left to the default, which is trust here and to allow it in CoreDNS.
func (b *block) aclDecidesAll() bool {
	for acl := range plugin.Select[interface{ DecidesAll(plugin.Zones) bool }](b.plugins) {
		if acl.DecidesAll(b.zones) {
			return true
		}
	}
	return false
}

// compareWithCoreDNS handles the deviations that belong to no single directive. The block has its plugins.
func (p *parser) compareWithCoreDNS() {
	b := p.block
	if p.Count("any") == 0 {
		b.servesANY = p.Deviates("ANY queries get one HINFO record")
	}
	b.passesEDNS = p.Compat // also for the target of an alias, which another block may forward
	if b.has("forward") {
		p.Deviates("upstreams get no EDNS options of clients, such as their subnet")
	}

	if b.has("acl") && p.Count("rewrite", "autopath", "chaos", "dns64") > 0 &&
		p.Deviates("`acl` comes before `rewrite`, `autopath`, `chaos` and `dns64`") {
		isACL := func(n plugin.Named) bool { return n.Name == "acl" }
		acls := slices.DeleteFunc(slices.Clone(b.plugins), func(n plugin.Named) bool { return !isACL(n) })
		b.plugins = insertAfter(slices.DeleteFunc(b.plugins, isACL), "autopath", acls...)
	}

	isBareLocal := func(d config.Directive) bool { return d.Name == "local" && len(d.Args) == 0 }
	if slices.ContainsFunc(p.Server.Directives, isBareLocal) && p.Deviates("`local` comes after the block's own names") {
		b.plugins = insertAfter(b.plugins, "log", plugin.Named{Name: corednsCompat, Plugin: local.OfCoreDNS()})
	}
	p.failUnserved()
	b.deviations = p.Deviations()
}

// clientOptions returns the EDNS options of a query that are not only for this hop.
func clientOptions(q *plugin.Query) []wire.EDNS0 {
	if q.OPT() == nil {
		return nil
	}
	ofOneHop := []uint16{wire.EDNS0COOKIE, wire.EDNS0TCPKEEPALIVE, wire.EDNS0PADDING, wire.EDNS0NSID}
	return slices.DeleteFunc(slices.Clone(q.OPT().Option), func(o wire.EDNS0) bool {
		return slices.Contains(ofOneHop, o.Option())
	})
}

// insertAfter puts plugins where they follow a directive in the chain, whether or not the block has that one.
func insertAfter(chain []plugin.Named, directive string, plugins ...plugin.Named) []plugin.Named {
	at := slices.IndexFunc(chain, func(n plugin.Named) bool { return rank(n.Name) > rank(directive) })
	if at < 0 {
		at = len(chain)
	}
	return slices.Insert(chain, at, plugins...)
}

// rank is the place of a directive in the chain.
func rank(name string) int {
	return slices.IndexFunc(directives(), func(d directive) bool { return d.name == name })
}
