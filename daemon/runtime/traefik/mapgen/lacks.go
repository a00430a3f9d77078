package mapgen

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"nodenet/spec"
)

// Lacks says what a generated mapping protects, and one written by hand does not.
func Lacks(own, generated *spec.TraefikLabels) (warnings []string) {
	add := func(format string, args ...any) { warnings = append(warnings, fmt.Sprintf(format, args...)) }
	if own.Closed != "" {
		return nil
	}
	if generated.Closed != "" {
		add("Traefik may protect more than the mapping does: %s", generated.Closed)
	}
	if generated.Constraints != "" && own.Constraints != generated.Constraints {
		add("Traefik ignores containers unless they match %s, and the mapping lacks these constraints", generated.Constraints)
	}
	if own.ExposedByDefault && !generated.ExposedByDefault && generated.Closed == "" {
		add("Traefik ignores containers without traefik.enable, and the mapping has exposed_by_default")
	}
	for i := range own.Mappings {
		m := &own.Mappings[i]
		if m.Kind == spec.TraefikEntrypoint && !m.Redirect && isDefault(own, m.Name) && !isDefault(generated, m.Name) {
			add("entrypoint %s is no default one in Traefik, and it is in the mapping: add default_entrypoints", m.Name)
		}
	}
	for i := range generated.Mappings {
		theirs := &generated.Mappings[i]
		if lack := lackOf(own, generated, theirs); lack != "" {
			add("%s %s %s", theirs.Kind, theirs.Name, lack)
		}
	}
	return warnings
}

func isDefault(t *spec.TraefikLabels, entrypoint string) bool {
	return len(t.DefaultEntrypoints) == 0 || slices.Contains(t.DefaultEntrypoints, entrypoint)
}

// lackOf compares one name. Routers that use an unmapped name are closed, so most kinds lack nothing then.
func lackOf(own, generated *spec.TraefikLabels, theirs *spec.TraefikMapping) string {
	ours := own.Find(theirs.Kind, theirs.Name)
	if ours == nil {
		if theirs.Kind != spec.TraefikRouter && (theirs.Kind != spec.TraefikTLSOptions || theirs.Name != "default") {
			return ""
		}
		ours = new(spec.TraefikMapping)
	}
	if ours.Closed != "" || ours.Redirect && ours.Kind == spec.TraefikEntrypoint {
		return ""
	}
	has := protections(own, ours, nil)
	missing := slices.DeleteFunc(protections(generated, theirs, nil), func(p string) bool {
		// What has no translation counts as replaced by any protection.
		return slices.Contains(has, p) || !slices.Contains(translated, p) && len(has) > 0
	})
	if theirs.Settings.Private && ours.Settings.Public {
		missing = append(missing, "private access")
	}
	if theirs.Redirect && ours.Settings.AllowHTTP {
		missing = append(missing, "a redirect to HTTPS")
	}
	if len(missing) == 0 {
		return ""
	}
	lack := "protects less than in Traefik: " + strings.Join(missing, "; ")
	if theirs.Kind == spec.TraefikRouter && own.Find(theirs.Kind, theirs.Name) == nil {
		lack += " (an ingress route that replaces it is not compared)"
	}
	return lack
}

// The protections that a route can have.
const (
	password    = "a password"
	allowlist   = "an allowlist"
	forwardAuth = "forward auth"
)

var translated = []string{password, allowlist, forwardAuth}

// protections describes what may reject a client of a name. seen ends chains that contain themselves.
func protections(t *spec.TraefikLabels, m *spec.TraefikMapping, seen map[*spec.TraefikMapping]bool) (list []string) {
	if seen == nil {
		seen = map[*spec.TraefikMapping]bool{}
	}
	if seen[m] {
		return nil
	}
	seen[m] = true
	hasType := func(kinds ...string) bool {
		return slices.ContainsFunc(m.Options, func(o spec.TraefikOption) bool {
			kind, _, _ := strings.Cut(o.Name, ".")
			return slices.Contains(kinds, kind)
		})
	}
	if m.Closed != "" {
		list = append(list, m.Closed)
	}
	if len(m.Settings.Users) > 0 || hasType("basicauth") {
		list = append(list, password)
	}
	if len(m.Settings.Clients) > 0 || hasType("ipallowlist", "ipwhitelist") {
		list = append(list, allowlist)
	}
	if m.Settings.Authenticated() || hasType("forwardauth") {
		list = append(list, forwardAuth)
	}
	if options := t.Find(spec.TraefikTLSOptions, m.Option("tls.options")); options != nil {
		list = append(list, protections(t, options, seen)...)
	}
	for _, name := range items(cmp.Or(m.Option("middlewares"), m.Option("chain.middlewares"))) {
		if next := t.Find(spec.TraefikMiddleware, name); next != nil {
			list = append(list, protections(t, next, seen)...)
		} else {
			list = append(list, "middleware "+name)
		}
	}
	slices.Sort(list)
	return slices.Compact(list)
}
