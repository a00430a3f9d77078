package lb

import (
	"maps"
	"slices"
	"sync"

	"nodenet/lb/nft"
)

// denyingChains are the chains of policies and of the boundary that count their drops.
var denyingChains = sync.OnceValue(func() (names []string) {
	for _, c := range policyChains(nil) {
		if slices.Contains(slices.Concat(c.Rules...), nft.Stmt(nft.Count{})) {
			names = append(names, c.Name)
		}
	}
	return names
})

// denials sums the drops of these chains. The kernel's counters end when a chain's rules are replaced, as when the
// last policy goes, but the sums never fall. It is safe for concurrent use.
type denials struct {
	mu      sync.Mutex
	conn    *nft.Conn         // nil: there is no kernel
	retired map[string]uint64 // by chain, of rules that are gone
}

// sums returns the dropped packets by chain.
func (d *denials) sums() (map[string]uint64, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	sums := maps.Clone(d.retired)
	return sums, d.addTo(sums, denyingChains())
}

// around runs a transaction, and keeps the counts of the rules that it deletes.
func (d *denials) around(ops nft.Ops, apply func(nft.Ops) error) error {
	var ending []string
	for _, c := range ops.Chains {
		if (c.Flush || c.Delete) && c.Family == "inet" && slices.Contains(denyingChains(), c.Chain.Name) {
			ending = append(ending, c.Chain.Name)
		}
	}
	if len(ending) == 0 {
		return apply(ops)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	retired := maps.Clone(d.retired)
	_ = d.addTo(retired, ending) // a metric must not hold up the rules
	if err := apply(ops); err != nil {
		return err
	}
	d.retired = retired
	return nil
}

// addTo adds the kernel's counters of some chains. The caller holds d.mu.
func (d *denials) addTo(sums map[string]uint64, chains []string) error {
	if d.conn == nil {
		return nil
	}
	for _, chain := range chains {
		counters, err := d.conn.Counters("inet", chain)
		if err != nil {
			return err
		}
		for _, n := range counters {
			sums[chain] += n
		}
	}
	return nil
}

// open connects to the kernel of the calling thread's network namespace.
func (d *denials) open() (err error) {
	d.retired = map[string]uint64{}
	d.conn, err = nft.Open()
	return err
}

func (d *denials) close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.conn != nil {
		_ = d.conn.Close()
		d.conn = nil
	}
}
