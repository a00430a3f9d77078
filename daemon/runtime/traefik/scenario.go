package traefik

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"nodenet/spec"
)

// No sample can stand for the requests that a regular expression matches. So a host is resolved once for each
// scenario: an assumption about which patterns match. The first assumes that none does, and gives the plain routes.
// Each other one gives the routes that differ from those, with its assumptions as their conditions. Scenarios exclude
// each other, so the order of these routes does not matter.

// assumption says whether a pattern matches.
type assumption struct {
	*pattern
	matches bool
}

// scenario decides the patterns of all rules.
type scenario struct {
	assumed []assumption
	active  bool // otherwise a pattern gives maybe, unless the host decides it
	// siblings has, by a prefix such as /app, the pattern for /apple, if those paths need other routes than /app/.
	siblings map[string]*pattern
}

// maxScenarios bounds those of one host.
const maxScenarios = 64

// verdict judges a pattern for the samples of a host. It assumes that a new pattern does not match.
func (s *scenario) verdict(p *pattern, host string) verdict {
	switch {
	case p.ofHost && isOneName(host):
		return verdictOf(p.re.MatchString(host))
	case p.ofHost && !p.allows(strings.TrimPrefix(host, "*")):
		return no
	case !s.active:
		return maybe
	}
	for _, a := range s.assumed {
		if a.patternID == p.patternID {
			return verdictOf(a.matches)
		}
		if a.matches && a.excludes(p) {
			return no
		}
	}
	s.assumed = append(s.assumed, assumption{pattern: p})
	return no
}

// lazily returns a matcher that only consults patterns if the literal parts of its rule leave the result open. Each
// pattern that is consulted adds scenarios.
func (s *scenario) lazily(match matcher) matcher {
	return func(host, path string) verdict {
		active := s.active
		s.active = false
		v := match(host, path)
		s.active = active
		if v != maybe || path == "" || !active {
			return v
		}
		return match(host, path)
	}
}

// meets reports whether the samples of a host meet the conditions of an entry.
func (s *scenario) meets(e *entry, host string) bool {
	return !slices.ContainsFunc(e.conditions, func(a assumption) bool {
		return s.verdict(a.pattern, host) != verdictOf(a.matches)
	})
}

// resolveAll fills the table. Routers whose patterns give too many scenarios are refused, and it starts again.
func (t *translation) resolveAll(hosts []string) (entries []*entry) {
	for _, host := range hosts {
		if crowded := t.resolveScenarios(host); crowded != nil {
			t.refusePatterns(crowded)
			clear(t.table)
			return t.resolveAll(hosts)
		}
		t.separateSiblings(host)
		entries = append(entries, t.table[host]...)
	}
	return entries
}

var errCrowded = fmt.Errorf("the regular expressions of its host have more than %d combinations", maxScenarios)

// separateSiblings resolves a host again if a prefix has closed a route, which a pattern for its siblings avoids.
func (t *translation) separateSiblings(host string) {
	before := t.table[host]
	siblings := map[string]*pattern{}
	for _, e := range before {
		if !errors.Is(e.err, errSamePrefix) || t.mapping.Level < 2 {
			continue
		}
		if p, err := newPattern("^"+regexp.QuoteMeta(e.route.Path)+"[^/]", false); err == nil {
			siblings[e.route.Path] = p
		}
	}
	if len(siblings) == 0 {
		return
	}
	t.scenario.siblings = siblings
	if crowded := t.resolveScenarios(host); crowded != nil {
		t.table[host] = before
	}
	t.scenario.siblings = nil
}

// refusePatterns refuses the routers with some patterns. Their rules then give maybe.
func (t *translation) refusePatterns(crowded []assumption) {
	for _, r := range t.routers {
		if !slices.ContainsFunc(crowded, func(a assumption) bool { return slices.Contains(r.rule.patterns, a.expr) }) {
			continue
		}
		r.err = cmp.Or(r.err, errCrowded)
		r.rule.scenario = new(scenario)
	}
}

// resolveScenarios adds the routes of a host. If there are too many scenarios, it returns the patterns at fault.
func (t *translation) resolveScenarios(host string) (crowded []assumption) {
	t.scenario.active = true
	defer func() { t.scenario.active = false }()
	var plain, conditional []*entry
	var consulted []assumption
	pending := [][]assumption{nil}
	for n := 0; n < len(pending); n++ {
		t.scenario.assumed = slices.Clone(pending[n])
		delete(t.table, host)
		t.resolve(host, plain)
		assumed := t.scenario.assumed
		for i := len(pending[n]); i < len(assumed); i++ {
			pending = append(pending, append(slices.Clone(assumed[:i]), assumption{assumed[i].pattern, true}))
			consulted = append(consulted, assumed[i])
		}
		if n == 0 {
			plain = t.table[host]
		}
		for _, e := range t.table[host] {
			if !slices.Contains(plain, e) && e.restrict(assumed) {
				conditional = append(conditional, e)
			}
			if e.route.Regexps() > spec.MaxRegexps {
				return consulted
			}
		}
		if len(pending) > maxScenarios {
			return consulted
		}
	}
	all := slices.Concat(plain, conditional)
	if len(conditional) > 0 {
		slices.SortStableFunc(all, func(a, b *entry) int {
			return cmp.Or(len(a.route.Path)-len(b.route.Path), first(!a.route.Exact, !b.route.Exact))
		})
	}
	t.table[host] = all
	return nil
}

// restrict gives an entry the conditions of a scenario, and reports whether a request can meet them. Its name depends
// only on the patterns that match, so that it stays when other containers start, and replicas agree on it.
func (e *entry) restrict(assumed []assumption) bool {
	matching := slices.DeleteFunc(slices.Clone(assumed), func(a assumption) bool { return !a.matches })
	var texts []string
	for _, a := range matching {
		if !a.possibleAt(&e.route) {
			return false
		}
		texts = append(texts, fmt.Sprint(a.patternID))
	}
	sum := sha256.Sum256(fmt.Append(nil, e.route.Host, unique(texts)))
	e.route.Name = fmt.Sprintf("traefik-%x", sum[:4])
	for _, a := range assumed {
		if slices.ContainsFunc(matching, func(m assumption) bool { return m.excludes(a.pattern) }) && !a.matches {
			continue
		}
		e.conditions = append(e.conditions, a)
		if m := (spec.Match{Regexp: a.expr, Not: !a.matches}); a.ofHost {
			e.route.MatchHost = append(e.route.MatchHost, m)
		} else {
			e.route.MatchPath = append(e.route.MatchPath, m)
		}
	}
	return true
}
