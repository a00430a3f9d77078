package lb

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"nodenet/lb/nft"
)

// fakeKernel keeps what is applied as text keys and refuses what nf_tables
// refuses: deleting what is not there, adding what is, intervals that overlap.
type fakeKernel struct {
	mu     sync.Mutex
	tables map[string]*nft.Observed
	gen    uint32
	fail   error
	calls  int  // Apply
	late   bool // fail comes after the transaction, as when the answer is lost
}

func (f *fakeKernel) with(do func()) { f.mu.Lock(); defer f.mu.Unlock(); do() }

func (f *fakeKernel) applies() (n int) { f.with(func() { n = f.calls }); return n }

func newFake() *fakeKernel { return &fakeKernel{tables: make(map[string]*nft.Observed)} }

func (f *fakeKernel) Close() error { return nil }
func (f *fakeKernel) Generation() (uint32, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.gen, nil
}

func (f *fakeKernel) Describe(t nft.TableSpec) nft.Shape {
	s := nft.Shape{Fixed: map[string]string{}, Chains: map[string]string{}}
	for _, x := range t.Sets {
		s.Fixed["set "+x.Name] = x.Declaration()
	}
	for _, c := range t.Chains {
		s.Chains[c.Name] = fmt.Sprint(c.Rules)
		if c.Type != "" {
			s.Fixed["hook of chain "+c.Name] = fmt.Sprint(c.Type, c.Hook, c.Priority)
		}
	}
	return s
}

func (f *fakeKernel) Observe(bool) ([]nft.Observed, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	var out []nft.Observed
	for _, fam := range []string{"inet", "bridge"} {
		if o := f.tables[fam]; o != nil {
			out = append(out, *o)
		}
	}
	return out, nil
}

func (f *fakeKernel) Apply(o nft.Ops) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.calls++
	if f.fail != nil && !f.late {
		return f.fail
	}
	f.gen++
	for _, t := range o.Replace {
		obs := &nft.Observed{Family: t.Family, Shape: f.Describe(t), Elems: map[string][]nft.Elem{}}
		for _, s := range t.Sets {
			obs.Elems[s.Name] = slices.Clone(s.Elems)
		}
		f.tables[t.Family] = obs
	}
	for _, c := range o.Chains {
		table := &f.tables[c.Family].Shape
		if _, there := table.Chains[c.Chain.Name]; there != (c.Flush || c.Delete) {
			return fmt.Errorf("chain %s exists: %t", c.Chain.Name, there)
		}
		f.change(table, nft.TableSpec{Chains: []nft.Chain{c.Chain}}, c.Delete)
	}
	for _, s := range o.Sets {
		table := f.tables[s.Family]
		if there := table.Shape.HasSet(s.Set.Name); there == s.Create {
			return fmt.Errorf("set %s exists: %t", s.Set.Name, there)
		}
		f.change(&table.Shape, nft.TableSpec{Sets: []nft.Set{s.Set}}, s.Delete)
		if s.Delete {
			delete(table.Elems, s.Set.Name)
			continue
		}
		els := make(map[string]nft.Elem)
		if !s.Flush {
			for _, e := range f.tables[s.Family].Elems[s.Set.Name] {
				els[e.Key] = e
			}
		}
		for _, e := range s.Del {
			if els[e.Key] != e {
				return fmt.Errorf("no element %s in %s", s.Set.Text(e), s.Set.Name)
			}
			delete(els, e.Key)
		}
		for _, e := range s.Add {
			if _, ok := els[e.Key]; ok {
				return fmt.Errorf("element %s is in %s", s.Set.Text(e), s.Set.Name)
			}
			if s.Set.Interval {
				for _, o := range els {
					if overlap(&s.Set, e, o) {
						return fmt.Errorf("element %s overlaps %s in %s", s.Set.Text(e), s.Set.Text(o), s.Set.Name)
					}
				}
			}
			els[e.Key] = e
		}
		f.tables[s.Family].Elems[s.Set.Name] = slices.SortedFunc(maps.Values(els), func(a, b nft.Elem) int { return strings.Compare(a.Key, b.Key) })
	}
	return f.fail
}

// change adds objects to a table, or deletes them.
func (f *fakeKernel) change(table *nft.Shape, objects nft.TableSpec, deleted bool) {
	shape := f.Describe(objects)
	maps.Copy(table.Fixed, shape.Fixed)
	maps.Copy(table.Chains, shape.Chains)
	if deleted {
		maps.DeleteFunc(table.Fixed, func(name, _ string) bool { return shape.Fixed[name] != "" })
		maps.DeleteFunc(table.Chains, func(name, _ string) bool { return shape.Chains[name] != "" })
	}
}

// overlap reports whether some packet meets two elements of an interval set.
func overlap(s *nft.Set, a, b nft.Elem) bool {
	if len(s.Key) == 1 { // the end is beyond
		return (b.End == "" || a.Key < b.End) && (a.End == "" || b.Key < a.End)
	}
	at := 0
	for _, k := range s.Key {
		to := at + (k.Size()+3)&^3
		if a.End[at:to] < b.Key[at:to] || b.End[at:to] < a.Key[at:to] {
			return false
		}
		at = to
	}
	return true
}
