package nft

import "slices"

// While keeps a rule only while one of the sets has more than Over elements. It is for rules that would be harmless
// but useless otherwise. Prune decides it, so the kernel never sees it.
type While struct {
	Sets []string
	Over int
}

func (While) String() string { return "" }

// Prune returns a table that treats every packet as t does, without the rules that cannot match, the chains that do
// nothing or are never reached, and the sets that no rule names. size returns the number of a set's elements. keep
// selects sets that stay without a rule.
func Prune(t TableSpec, size func(*Set) int, keep func(*Set) bool) TableSpec {
	p := pruner{
		size: size, sets: make(map[string]*Set, len(t.Sets)), chains: make(map[string]*Chain, len(t.Chains)),
		rules: map[string][]Rule{}, named: map[string]bool{}, reached: map[string]bool{},
	}
	for i := range t.Sets {
		p.sets[t.Sets[i].Name] = &t.Sets[i]
	}
	for i := range t.Chains {
		p.chains[t.Chains[i].Name] = &t.Chains[i]
	}
	for _, c := range t.Chains {
		if c.Always || c.Hook != "" && len(p.rulesOf(c.Name)) > 0 {
			p.reach(c.Name)
		}
	}
	out := t
	out.Sets = nil
	out.Chains = nil
	for i, s := range t.Sets {
		if p.named[s.Name] || keep(&t.Sets[i]) {
			out.Sets = append(out.Sets, s)
		}
	}
	for _, c := range t.Chains {
		if p.reached[c.Name] {
			c.Rules = p.rulesOf(c.Name)
			out.Chains = append(out.Chains, c)
		}
	}
	return out
}

// pruner is the state of one Prune. All maps are by name.
type pruner struct {
	size   func(*Set) int
	sets   map[string]*Set
	chains map[string]*Chain

	rules   map[string][]Rule // that remain of each chain
	named   map[string]bool   // sets
	reached map[string]bool   // chains
}

// reach marks a chain, and all chains and sets that its remaining rules use.
func (p *pruner) reach(chain string) {
	if chain == "" || p.reached[chain] {
		return
	}
	p.reached[chain] = true
	for _, r := range p.rulesOf(chain) {
		for _, s := range r {
			if set := SetNamed(s); set != "" {
				p.named[set] = true
			}
			switch s := s.(type) {
			case Do:
				p.reach(s.Chain)
			case CountIn:
				p.reach(s.Chain)
			case Vmap:
				for _, e := range p.sets[s.Map].Elems {
					p.reach(e.Val)
				}
			}
		}
	}
}

// rulesOf returns the rules that remain of a chain.
func (p *pruner) rulesOf(chain string) []Rule {
	if rules, done := p.rules[chain]; done {
		return rules
	}
	c := p.chains[chain]
	var rules []Rule
	for _, r := range c.Rules {
		if r = p.rule(r); len(r) > 0 {
			rules = append(rules, r)
		}
	}
	for !c.Always && len(rules) > 0 && p.onlyLeaves(c, rules[len(rules)-1]) {
		rules = rules[:len(rules)-1]
	}
	p.rules[chain] = rules
	return rules
}

// rule returns what remains of a rule. A statement that cannot match ends it, but earlier ones may have an effect.
func (p *pruner) rule(r Rule) Rule {
	out := make(Rule, 0, len(r))
	effective := 0
	for _, s := range r {
		if p.neverPasses(s) {
			break
		}
		if p.alwaysPasses(s, out) {
			continue
		}
		if to, ok := s.(Do); ok && to.Verb == "goto" && len(p.rulesOf(to.Chain)) == 0 {
			s = Return
		}
		out = append(out, s)
		if p.hasEffect(s) {
			effective = len(out)
		}
	}
	return out[:effective]
}

func (p *pruner) isEmpty(set string) bool {
	s := p.sets[set]
	return s.Learned == 0 && p.size(s) == 0
}

// neverPasses reports whether neither a statement nor the rest of its rule can have an effect.
func (p *pruner) neverPasses(s Stmt) bool {
	switch s := s.(type) {
	case While:
		return !slices.ContainsFunc(s.Sets, func(set string) bool { return p.size(p.sets[set]) > s.Over })
	case MatchSet:
		return !s.Not && p.isEmpty(s.Set)
	case Do:
		return s.Verb == "jump" && len(p.rulesOf(s.Chain)) == 0
	case CountIn:
		return len(p.rulesOf(s.Chain)) == 0
	}
	set := SetNamed(s)
	return set != "" && p.isEmpty(set)
}

// alwaysPasses reports whether a statement matches every packet that has passed those before it. Even the lookup in an
// empty set fails for a packet without the fields.
func (p *pruner) alwaysPasses(s Stmt, before Rule) bool {
	switch s := s.(type) {
	case While:
		return true
	case MatchSet:
		mayLack := func(f Field) bool { return f != Iif && f != Oif && f != RouteOif && !before.readsHeader(f) }
		return p.isEmpty(s.Set) && !slices.ContainsFunc(s.Fields, mayLack)
	}
	return false
}

// readsHeader reports whether f is an address in an IP header that the rule has read.
func (r Rule) readsHeader(f Field) bool {
	inHeader := func(g Field) bool { return g == f.V.Saddr() || g == f.V.Daddr() }
	return inHeader(f) && slices.ContainsFunc(r, func(s Stmt) bool {
		switch s := s.(type) {
		case MatchSet:
			return slices.ContainsFunc(s.Fields, inHeader)
		case MatchAddr:
			return inHeader(s.F)
		}
		return false
	})
}

// onlyLeaves reports whether a rule does nothing but what the end of its chain would do.
func (p *pruner) onlyLeaves(c *Chain, r Rule) bool {
	last, ok := r[len(r)-1].(Do)
	leaves := ok && (last == Return || last == Accept && c.Hook != "")
	return leaves && !slices.ContainsFunc(r[:len(r)-1], p.hasEffect)
}

// hasEffect reports whether a statement is more than a condition.
func (p *pruner) hasEffect(s Stmt) bool {
	switch s := s.(type) {
	case MatchSet:
		return p.sets[s.Set].Counted
	case MatchAddr, MatchProto, MatchPort, MatchPortBelow, MatchVNI, MatchICMP, MatchFragment, MatchIPv6, MatchVersion,
		MatchLocal, MatchReturn, MatchDNAT, MatchAssured, MatchState, MatchReply, MatchMark, MatchSyn, MatchGroup,
		MatchTagged, MatchReceiver, MatchDevice, MatchRefusal, MatchPriority, MatchHelper:
		return false
	}
	return true
}

// SetNamed returns the set or map that a statement reads or changes; empty: none.
func SetNamed(s Stmt) string {
	switch s := s.(type) {
	case MatchSet:
		return s.Set
	case Note:
		return s.Set
	case SetPriority:
		return s.Map
	case DNATMap:
		return s.Map
	case Vmap:
		return s.Map
	case Lift:
		return s.Map
	case Answer:
		return s.Map
	case Learn:
		return s.Map
	case Unlearn:
		return s.Map
	}
	return ""
}
