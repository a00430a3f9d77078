package lb

import (
	"reflect"
	"slices"
	"sync"

	"nodenet/lb/nft"
)

// The code writes the rules of all features, and the kernel gets those that can have an effect (nft.Prune). A feature
// is in use while its sets have elements. So its chains arrive in the transaction that adds its first element, and go
// in the one that deletes the last. No packet meets elements without their rules.

// setName identifies a set within our two tables.
type setName struct{ family, name string }

// changingSets are the sets whose elements change one by one. The others are derived whole, see Table.full.
var changingSets = sync.OnceValue(func() map[setName]bool {
	names := map[setName]bool{}
	for id := range numSets {
		for _, v := range nft.Versions {
			names[setName{id.family(), declared[v][id].Name}] = true
		}
	}
	return names
})

// layout knows which chains and sets of some tables the kernel has. It is not safe for concurrent use.
type layout struct {
	tables []nft.TableSpec // as in the kernel, without elements
	sizes  map[setName]int // of all sets
}

// layOut returns the layout of complete tables, and what the kernel needs of them.
func layOut(full []nft.TableSpec) (*layout, []nft.TableSpec) {
	l := &layout{sizes: map[setName]int{}}
	for _, t := range full {
		for i := range t.Sets {
			l.sizes[setName{t.Family, t.Sets[i].Name}] = len(t.Sets[i].Elems)
		}
	}
	return l, l.prune(full)
}

// pruned returns the part of a complete ruleset that the kernel needs.
func pruned(full nft.Ruleset) nft.Ruleset {
	_, full.Tables = layOut(full.Tables)
	return full
}

// prune returns what the kernel needs of tables with the present sizes, and notes it. A changing set with elements is
// always among that: when a rule first needs it, its elements would have to be collected from all services.
func (l *layout) prune(full []nft.TableSpec) (needed []nft.TableSpec) {
	l.tables = nil
	for _, t := range full {
		size := func(s *nft.Set) int { return l.sizes[setName{t.Family, s.Name}] }
		keep := func(s *nft.Set) bool { return size(s) > 0 && changingSets()[setName{t.Family, s.Name}] }
		t = nft.Prune(t, size, keep)
		needed = append(needed, t)
		l.tables = append(l.tables, withoutElements(t))
	}
	return needed
}

func withoutElements(t nft.TableSpec) nft.TableSpec {
	t.Sets = slices.Clone(t.Sets)
	for i := range t.Sets {
		t.Sets[i].Elems = nil
	}
	return t
}

// follow turns a change of the complete tables into a transaction for the kernel. outline returns the complete tables
// after the change, and may leave out the elements of changing sets. It is called only if rules may differ.
func (l *layout) follow(change nft.Ops, outline func() []nft.TableSpec) (o nft.Ops) {
	if rulesDiffer := l.resize(change.Sets); !rulesDiffer && len(change.Chains) == 0 {
		return change
	}
	was := l.tables
	for i, is := range l.prune(outline()) {
		reshape(&o, &was[i], &is)
		for _, op := range change.Sets {
			switch set := is.Set(op.Set.Name); {
			case op.Family != is.Family || set == nil:
			case was[i].Set(set.Name) != nil:
				o.Sets = append(o.Sets, op)
			case len(set.Elems) == 0: // new, and it had no elements before
				o.Sets = append(o.Sets, nft.SetOp{Family: op.Family, Table: op.Table, Set: op.Set, Add: op.Add})
			}
		}
	}
	return o
}

// resize counts the elements that come and go, and reports whether other rules may be needed now.
func (l *layout) resize(ops []nft.SetOp) (rulesDiffer bool) {
	for i := range ops {
		op := &ops[i]
		name := setName{op.Family, op.Set.Name}
		before := l.sizes[name]
		after := before + len(op.Add) - len(op.Del)
		if op.Flush {
			after = len(op.Add)
		}
		l.sizes[name] = after
		rulesDiffer = rulesDiffer || (before == 0) != (after == 0) || !changingSets()[name]
	}
	return rulesDiffer
}

// reshape adds the operations that give one table the chains and sets of another. Only new sets get their elements.
func reshape(o *nft.Ops, was, is *nft.TableSpec) {
	reshapeBy(o, was, is, func(c *nft.Chain) bool { return reflect.DeepEqual(was.Chain(c.Name).Rules, c.Rules) })
}

// reshapeBy is reshape for a table whose rules are not at hand. same reports whether it has those of a chain.
func reshapeBy(o *nft.Ops, was, is *nft.TableSpec, same func(*nft.Chain) bool) {
	for i, c := range is.Chains {
		if there := was.Chain(c.Name) != nil; !there || !same(&is.Chains[i]) {
			o.Chains = append(o.Chains, nft.ChainOp{Family: is.Family, Table: is.Name, Chain: c, Flush: there})
		}
	}
	for _, c := range was.Chains {
		if is.Chain(c.Name) == nil {
			o.Chains = append(o.Chains, nft.ChainOp{Family: is.Family, Table: is.Name, Chain: c, Delete: true})
		}
	}
	for _, s := range is.Sets {
		if was.Set(s.Name) == nil {
			elems := s.Elems
			s.Elems = nil
			o.Sets = append(o.Sets, nft.SetOp{Family: is.Family, Table: is.Name, Set: s, Create: true, Add: elems})
		}
	}
	for _, s := range was.Sets {
		if is.Set(s.Name) == nil {
			s.Elems = nil
			o.Sets = append(o.Sets, nft.SetOp{Family: is.Family, Table: is.Name, Set: s, Delete: true})
		}
	}
}

// keeps reports whether the kernel has the rules of table inet with a condition.
func (l *layout) keeps(w nft.While) bool {
	return slices.ContainsFunc(w.Sets, func(set string) bool { return l.sizes[setName{"inet", set}] > w.Over })
}
