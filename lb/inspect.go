package lb

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"nodenet/lb/nft"
)

// Inspect reads our tables from the kernel, elements included, and returns them
// as a ruleset to print or to Trace. If a table was changed from outside, the
// error names the difference. It lists everything, on a netlink socket of its
// own in the calling thread's network namespace.
func (b *LB) Inspect() (nft.Ruleset, error) {
	if b.programmed() == nil {
		return nft.Ruleset{}, errors.New("nothing is programmed yet: the node is starting")
	}
	k, err := nft.OpenKernel()
	if err != nil {
		return nft.Ruleset{}, err
	}
	defer func() { _ = k.Close() }()
	return inspect(k, b.programmed)
}

// programmed returns what the kernel should hold now, which can be older than the last Set. It waits for a change in
// progress.
func (b *LB) programmed() *desired {
	b.applying.Lock()
	defer b.applying.Unlock()
	b.mu.Lock()
	defer b.mu.Unlock()
	return cmp.Or(b.attempted, b.desired)
}

// inspect repeats a failed listing if a transaction came between, since chains and sets are listed one by one.
func inspect(k nft.Kernel, want func() *desired) (rs nft.Ruleset, err error) {
	const tries = 5
	for range tries {
		before, beforeErr := k.Generation()
		if rs, err = list(k, want()); err == nil {
			break
		}
		if after, afterErr := k.Generation(); beforeErr != nil || afterErr != nil || after == before {
			break
		}
	}
	return rs, err
}

func list(k nft.Kernel, want *desired) (nft.Ruleset, error) {
	have, err := k.Observe(true)
	if err != nil {
		return nft.Ruleset{}, fmt.Errorf("list tables nodenet: %w", err)
	}
	// The rules are ours if their shape is; what is in the sets is the kernel's.
	t := newEnvironment(want.v, want.l).base(want.v.Rev)
	t.made = slotsObserved(have).made
	t.foreignMarks = slices.ContainsFunc(have, func(o nft.Observed) bool { return o.Shape.Chains[firstMarksChain] != "" })
	rs := t.full()
	rs.Routes = append(siteRoutes(want.v, &want.l), rs.Routes...)
	shapes := map[string]nft.Shape{}
	for _, o := range have {
		shapes[o.Family] = o.Shape
		sets := rs.Table(o.Family).Sets
		for i := range sets {
			if o.Shape.HasSet(sets[i].Name) {
				sets[i].Elems = o.Elems[sets[i].Name]
			}
		}
	}
	rs = pruned(rs)
	for _, spec := range rs.Tables {
		shape, there := shapes[spec.Family]
		if !there {
			return nft.Ruleset{}, fmt.Errorf("table %s %s is missing: it comes back within a second",
				spec.Family, spec.Name)
		}
		if d := k.Describe(spec).Diff(shape); d != "" {
			return nft.Ruleset{}, fmt.Errorf("table %s %s was changed from outside: %s: it is restored within a second",
				spec.Family, spec.Name, d)
		}
	}
	if inet := rs.Table("inet"); t.held { // packets pass them first, in whichever table they are
		raw := nft.TableSpec{Family: "inet", Sets: []nft.Set{l4}, Chains: t.untracked(nil)}
		_, needed := layOut([]nft.TableSpec{raw})
		inet.Chains = append(needed[0].Chains, inet.Chains...)
		if inet.Set(l4.Name) == nil {
			inet.Sets = append(inet.Sets, needed[0].Sets...)
		}
	}
	return rs, nil
}
