package file

import (
	"slices"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
)

// A validating resolver accepts a denial, or an answer from a wildcard, of a signed zone only with the NSEC records
// that prove it (RFC 4035 section 3.1.3).

// link is a name with an NSEC record.
type link struct {
	key  []string // see sortKey
	node *node
}

// nsecChain returns the names that have an NSEC record, in canonical order.
func (z *zone) nsecChain() (chain []link) {
	for name, n := range z.names {
		if len(n.sets[wire.TypeNSEC]) > 0 {
			chain = append(chain, link{sortKey(name), n})
		}
	}
	slices.SortFunc(chain, func(a, b link) int { return slices.Compare(a.key, b.key) })
	return chain
}

// sortKey returns the bytes of the labels of a lower-case name, the last label first (RFC 4034 section 6.1).
func sortKey(name string) (labels []string) {
	var buf [2 * 256]byte // a wildcard may be longer than a name
	end, err := wire.PackDomainName(name, buf[:], 0, nil, false)
	if err != nil {
		return nil
	}
	for b := buf[:end]; len(b) > 1; b = b[1+int(b[0]):] {
		labels = append(labels, string(b[1:1+int(b[0])]))
	}
	slices.Reverse(labels)
	return labels
}

// prove returns the signed NSEC records of some names, for a client that sets DNSSEC OK. For a name without one
// it is that of the name before, which spans the gap.
func (z *zone) prove(do bool, names ...string) (proofs []wire.RR) {
	if !do || len(z.chain) == 0 {
		return nil
	}
	for _, name := range names {
		i, found := slices.BinarySearchFunc(z.chain, sortKey(name),
			func(l link, key []string) int { return slices.Compare(l.key, key) })
		if !found {
			i--
		}
		if i >= 0 {
			n := z.chain[i].node
			proofs = union(proofs, plugin.Join(n.sets[wire.TypeNSEC], n.sigs[wire.TypeNSEC]))
		}
	}
	return proofs
}

// union returns a with the records of b that it lacks. It changes neither.
func union(a, b []wire.RR) []wire.RR {
	a = slices.Clip(a)
	for _, rr := range b {
		if !slices.ContainsFunc(a, func(have wire.RR) bool { return wire.IsDuplicate(have, rr) }) {
			a = append(a, rr)
		}
	}
	return a
}
