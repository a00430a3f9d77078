package lb

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"nodenet/lb/filter"
	"nodenet/lb/hostfw"
	"nodenet/lb/nft"
)

// Forwarding that nodenet has enabled outlasts a cleanup if another program may need it. The LANs that the boundary has
// kept apart must not be joined by that.

// KeepLANsApart copies filter.Transit.Denied of one IP version from the kernel into a table that Cleanup leaves. It reports
// whether that table exists.
func KeepLANsApart(v nft.Version) (bool, error) {
	k, err := nft.Open()
	if err != nil {
		return false, err
	}
	defer func() { _ = k.Close() }()
	pairs := filter.Crossings(v.Name("notransit"), nil)
	lans := nft.Intervals(v, "lanranges", nil)
	for _, s := range []*nft.Set{&pairs, &lans} {
		s.Elems, err = k.Elements("inet", nft.TableName, s)
		if err != nil && !errors.Is(err, unix.ENOENT) {
			return false, fmt.Errorf("list set %s: %w", s.Name, nft.Explain(err))
		}
		if len(s.Elems) == 0 {
			return k.HasTable(v.Header(), hostfw.LANsTable) // of an earlier cleanup
		}
	}
	forward := nft.Chain{Name: "forward", Type: "filter", Hook: "forward", Rules: []nft.Rule{
		{nft.MatchState{States: nft.Established | nft.Related}, nft.Accept},
		{nft.MatchDNAT{}, nft.Accept},
		{nft.In(lans.Name, v.Daddr()), nft.In(pairs.Name, nft.Iif, nft.Oif), nft.Drop},
	}}
	table := nft.TableSpec{Family: v.Header(), Name: hostfw.LANsTable, Sets: []nft.Set{pairs, lans}, Chains: []nft.Chain{forward}}
	return true, k.Apply(nft.Ops{Replace: []nft.TableSpec{table}})
}

// RemoveLANsTable undoes KeepLANsApart.
func RemoveLANsTable(v nft.Version) error {
	k, err := nft.Open()
	if err != nil {
		return err
	}
	defer func() { _ = k.Close() }()
	return k.Apply(nft.Ops{Delete: []nft.TableSpec{{Family: v.Header(), Name: hostfw.LANsTable}}})
}
