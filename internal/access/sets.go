package access

import (
	"net/netip"
	"slices"

	"go4.org/netipx"
)

var (
	everyone  = prefixes("0.0.0.0/0", "::/0")
	loopback  = prefixes("127.0.0.0/8", "::1/128")
	linkLocal = prefixes("169.254.0.0/16", "fe80::/10")
	// Private are the ranges of RFC 1918 and RFC 4193. The shared range 100.64.0.0/10 has a provider's other customers.
	Private = prefixes("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7")
)

func prefixes(texts ...string) (out []netip.Prefix) {
	for _, s := range texts {
		out = append(out, netip.MustParsePrefix(s))
	}
	return out
}

// Set returns the addresses that are in one of some prefixes and in none of the holes. It skips invalid prefixes.
func Set(in []netip.Prefix, holes ...netip.Prefix) *netipx.IPSet {
	var b netipx.IPSetBuilder
	for _, p := range in {
		b.AddPrefix(p)
	}
	for _, p := range holes {
		b.RemovePrefix(p)
	}
	return finish(&b)
}

func finish(b *netipx.IPSetBuilder) *netipx.IPSet {
	set, _ := b.IPSet() // the error lists the invalid prefixes that were skipped
	return set
}

// IsEveryone reports whether a set has all addresses.
func IsEveryone(set *netipx.IPSet) bool { return set.Equal(Set(everyone)) }

// Single returns the prefix of one address.
func Single(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }

// painter gives each address the last kind that it was painted with.
type painter [numClients]netipx.IPSetBuilder

func (p *painter) paint(kind Client, list ...netip.Prefix) {
	set := Set(list)
	for other := range p {
		p[other].RemoveSet(set)
	}
	p[kind].AddSet(set)
}

func (p *painter) sets() (kinds [numClients]*netipx.IPSet) {
	for kind := range p {
		kinds[kind] = finish(&p[kind])
	}
	return kinds
}

// Limits reports whether an allowlist keeps any client out. An empty one does not.
func Limits(allowed []netip.Prefix) bool {
	lacks := func(p netip.Prefix) bool { return !slices.Contains(allowed, p) }
	return len(allowed) > 0 && slices.ContainsFunc(everyone, lacks)
}
