package spec

import "slices"

// AsProtection marks a setting that keeps clients out. A command that would remove it is refused, unless it names that
// loss; see package access.
func (s Setting[T]) AsProtection() Setting[T] {
	s.Protects = true
	return s
}

// Protections returns the names of the protections that t has, in the order of its settings.
func Protections[T any](t *T, settings []Setting[T]) (names []string) {
	for i := range settings {
		s := &settings[i]
		if s.Protects && len(s.Lines(t)) > 0 {
			names = append(names, s.Name)
		}
		names = append(names, Protections(t, s.Block)...)
	}
	return names
}

// ProtectionsLost returns the directives that keep clients out of a route, and that its replacement lacks. One with
// `public` states the end of `private`, so that does not count.
func (r *IngressRoute) ProtectionsLost(next *IngressRoute) []string {
	was := *r
	was.Private = r.Private && !next.Public
	if !next.Authenticated() { // they go with forward_auth
		was.AuthHeaders = nil
	}
	return Lacking(Protections(&was, IngressSettings), Protections(next, IngressSettings))
}

// Closes reports whether the policy isolates a direction, and has no rule that allows everything there.
func (p *Policy) Closes(d Direction) bool {
	rules, isolates := p.Rules(d)
	allowsAll := func(r PolicyRule) bool { return len(r.Peers)+len(r.Ports)+len(r.NamedPorts) == 0 }
	return isolates && !slices.ContainsFunc(rules, allowsAll)
}

// Protections returns the directions that the policy closes.
func (p *Policy) Protections() (names []string) {
	for _, d := range Directions {
		if p.Closes(d) {
			names = append(names, d.String())
		}
	}
	return names
}

// Lacking returns the names of some protections that others do not include.
func Lacking(some, others []string) []string {
	return slices.DeleteFunc(slices.Clone(some), func(name string) bool { return slices.Contains(others, name) })
}

// Exceeds reports whether some protections are all of others, and more.
func Exceeds(some, others []string) bool {
	return len(some) > len(others) && len(Lacking(others, some)) == 0
}
