package lb

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"nodenet/internal/state"
	"nodenet/lb/filter"
	"nodenet/lb/nft"
	"nodenet/spec/word"
)

// This file connects package filter to the table.

// guarded returns the destinations that only trusted clients reach.
func (t *Table) guarded() (out []netip.Prefix) {
	if t.boundary.Trusted == nil {
		return nil
	}
	ranges := append([]netip.Prefix{t.Range, t.Range6}, t.OtherRanges...)
	for _, n := range t.Networks {
		ranges = append(ranges, n.Prefix[:]...)
	}
	if t.gate.link != "" {
		ranges = append(ranges, state.AliasRange, state.AliasRange6)
	}
	for _, p := range maximal(ranges) {
		holes := slices.DeleteFunc(slices.Clone(t.boundary.Host), func(h netip.Prefix) bool { return word.Inside(p, h) })
		out = append(out, without(p, holes)...)
	}
	return maximal(append(out, host(t.Resolver), host(t.Resolver6)))
}

func (t *Table) boundarySets() []nft.Set {
	return t.boundary.Sets(filter.Cluster{Guarded: t.guarded(), Links: t.Links, WireGuard: t.gate.link})
}

// boundaryChains returns the base chain that checks clients, and those behind it. It also finds the return paths, unless
// those need an earlier chain.
func (t *Table) boundaryChains() []nft.Chain {
	rules, chains := filter.Routed()
	if t.marks != 0 && !t.foreignMarks {
		rules = append(t.toReturnPath(), rules...)
	}
	return append([]nft.Chain{{Name: filter.Chain, Type: "filter", Hook: "prerouting", Priority: -110, Rules: rules}}, chains...)
}

// RefusedClients returns those of Boundary.Reported whose packets the kernel has dropped, sorted.
func (b *LB) RefusedClients() (clients []netip.Addr, _ error) {
	if b.guard == nil {
		return nil, nil
	}
	k, err := nft.Open()
	if err != nil {
		return nil, err
	}
	defer func() { _ = k.Close() }()
	for _, v := range nft.Versions {
		set := filter.RefusedSet(v)
		elems, err := k.Elements("inet", nft.TableName, &set)
		if err != nil && !errors.Is(err, unix.ENOENT) { // it exists while a rule needs it
			return nil, fmt.Errorf("list set %s: %w", set.Name, err)
		}
		for _, e := range elems {
			clients = append(clients, nft.ReadAddr(e.Key))
		}
	}
	slices.SortFunc(clients, netip.Addr.Compare)
	return clients, nil
}

// countNodeMACs adds d to the MACs from which a node sends by plain routes.
func (ix *policyIndex) countNodeMACs(v *state.View, n *state.NodeView, d int) {
	if v.Encryption.Phase == state.PhaseOn {
		return
	}
	for _, lan := range n.LANs {
		if a := lan.Addr.Addr(); len(lan.MAC) == 6 && (a == n.Underlay || a == n.Advertise) {
			ix.live[setNodeMACs][nft.V4].count(nft.Elem{Key: string(nft.Key(nil).Ether([6]byte(lan.MAC)))}, d)
		}
	}
}
