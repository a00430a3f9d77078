package lb

import (
	"slices"
	"sync"

	"nodenet/lb/nft"
)

// The filters are the rules that decide who may reach whom: the boundary, policies, isolation, the gate, the limits of
// devices, and the checks of source addresses in table bridge. They are selected by their base chains, and include
// whatever those reach. failclosed.go programs them when the kernel refuses the complete ruleset.

// newFilterIndex returns an index without services, so that no fault of a service is in it. It follows no change.
func newFilterIndex(want *desired) *index {
	env := newEnvironment(want.v, want.l)
	ix := &index{env: env, view: want.v, base: env.base(want.v.Rev), live: newLiveSets()}
	ix.pol = newPolicyIndex(want.v, env, ix.live)
	ix.from = newOrigins(want.v, env, ix.live)
	ix.live.settle(new(elements), new(elements))
	return ix
}

// serviceSets are the changing sets whose elements come from services and published ports.
var serviceSets = sync.OnceValue(func() map[setName]bool {
	names := map[setName]bool{}
	for id := range numSets {
		if id > setSenders && id != setShadows && id != setVacant && id != setShadowPorts {
			continue
		}
		for _, v := range nft.Versions {
			names[setName{id.family(), declared[v][id].Name}] = true
		}
	}
	return names
})

// observedIn returns the kernel's table of a family, or nil.
func observedIn(have []nft.Observed, family string) *nft.Observed {
	for i := range have {
		if have[i].Family == family {
			return &have[i]
		}
	}
	return nil
}

// hasShadows reports whether the services in the kernel need shadowRules.
func hasShadows(have []nft.Observed) bool {
	o := observedIn(have, setShadows.family())
	return o != nil && len(o.Elems[declared[nft.V4][setShadows].Name])+len(o.Elems[declared[nft.V6][setShadows].Name]) > 0
}

// keepServices gives serviceSets the kernel's elements. Filters that read them then agree with the services there.
func keepServices(rs nft.Ruleset, have []nft.Observed) {
	for _, o := range have {
		sets := rs.Table(o.Family).Sets
		for i := range sets {
			if serviceSets()[setName{o.Family, sets[i].Name}] {
				sets[i].Elems = o.Elems[sets[i].Name]
			}
		}
	}
}

// inetFilters returns the filters' chains in table inet. Those of features that are off have no rules.
func (t *Table) inetFilters() []nft.Chain {
	chains := slices.Concat(t.boundaryChains(), t.filterChains(), t.gateChains())
	withDevices := Table{devices: deviceLimits{link: "any"}}
	for _, c := range withDevices.deviceChains() {
		c.Rules = nil
		chains = append(chains, c)
	}
	return chains
}

// filtersOf returns what the kernel needs of a complete table for the filters alone. have is its table, or nil.
func (t *Table) filtersOf(full nft.TableSpec, have *nft.Observed) nft.TableSpec {
	filters := full.Chains // table bridge has a single base chain
	if full.Family == "inet" {
		filters = t.inetFilters()
	}
	listed := nft.TableSpec{Chains: filters, Sets: slices.Concat(t.boundarySets(), t.networkSets())}
	full.Chains = slices.DeleteFunc(slices.Clone(full.Chains), func(c nft.Chain) bool {
		return c.Hook != "" && listed.Chain(c.Name) == nil
	})
	size := func(s *nft.Set) int { return len(s.Elems) }
	// Sets in the kernel stay current without a rule here: services read them, and the next daemon inherits them.
	keep := func(s *nft.Set) bool {
		name := setName{full.Family, s.Name}
		return have != nil && have.Shape.HasSet(s.Name) && !serviceSets()[name] &&
			(changingSets()[name] || listed.Set(s.Name) != nil)
	}
	needed := nft.Prune(full, size, keep)
	if have == nil {
		return needed
	}
	// A chain that is no longer needed cannot be deleted while services jump to it, nor keep its old rules.
	for _, c := range filters {
		if _, there := have.Shape.Chains[c.Name]; !there || needed.Chain(c.Name) != nil {
			continue
		}
		if full.Chain(c.Name) == nil {
			full.Chains = append(full.Chains, c)
		}
		full.Chain(c.Name).Always = true
	}
	return nft.Prune(full, size, keep)
}

// diffFilters returns the transaction that puts filters into the kernel's table, which may be nil. Other objects stay,
// unless the table declares one of the filters' objects otherwise.
func diffFilters(k nft.Kernel, have *nft.Observed, filters nft.TableSpec) (o nft.Ops) {
	replace := nft.Ops{Replace: []nft.TableSpec{filters}}
	if have == nil {
		return replace
	}
	was, _ := partOf(k, &filters, have)
	for name, declaration := range k.Describe(was).Fixed {
		if have.Shape.Fixed[name] != declaration {
			return replace
		}
	}
	rules := k.Describe(filters).Chains
	reshapeBy(&o, &was, &filters, func(c *nft.Chain) bool { return have.Shape.Chains[c.Name] == rules[c.Name] })
	o.Sets = append(o.Sets, diffSets(&was, &filters)...)
	return o
}

// A form rewrites a complete table, and leaves its argument as it is.
type form func(nft.TableSpec) nft.TableSpec

// forms are tried in this order.
var forms = []form{unaltered, dropsOnly}

func unaltered(t nft.TableSpec) nft.TableSpec { return t }

// dropsOnly returns a table that passes no more than t, without the statements that a kernel may refuse. Newer kernels
// forbid header writes in a user namespace, and rejecting takes a module.
func dropsOnly(t nft.TableSpec) nft.TableSpec {
	t.Sets = slices.Clone(t.Sets)
	for _, v := range nft.Versions {
		if policed := t.Set(declared[v][setPoliced].Name); policed != nil {
			t.Sets = append(t.Sets, keysOf(policed))
		}
	}
	t.Chains = slices.Clone(t.Chains)
	for i := range t.Chains {
		var rules []nft.Rule
		for _, r := range t.Chains[i].Rules {
			if r = dropsOnlyRule(r); r != nil {
				rules = append(rules, r)
			}
		}
		t.Chains[i].Rules = rules
	}
	return t
}

// dropsOnlyRule returns nil for a rule that filters nothing.
func dropsOnlyRule(r nft.Rule) nft.Rule {
	for i, s := range r {
		switch s := s.(type) {
		case nft.Reject:
			return slices.Concat(r[:i], nft.Rule{nft.Drop})
		case nft.Lift:
			if baseName(s.Map) != declared[nft.V4][setPoliced].Name {
				return nil
			}
			// The bridge would switch this packet past its policy.
			return slices.Concat(r[:i], nft.Rule{nft.In(keysPrefix+s.Map, s.Fields...), nft.Drop})
		case nft.Answer, nft.ClampMSS, nft.SetHops:
			return nil
		}
	}
	return r
}

// keysPrefix begins the name of a set with the keys of a map. Older kernels cannot test a map for a key.
const keysPrefix = "keys_"

func keysOf(m *nft.Set) nft.Set {
	keys := nft.Set{Name: keysPrefix + m.Name, Key: m.Key}
	for _, e := range m.Elems {
		keys.Elems = append(keys.Elems, nft.Elem{Key: e.Key})
	}
	return keys
}
