package spec

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"nodenet/spec/word"
)

// TraefikLabels makes a node read Traefik's labels of its containers. It has what Traefik takes from its own
// configuration files, which labels only name.
type TraefikLabels struct {
	// ExposedByDefault includes the containers that have labels of Traefik, but not traefik.enable.
	ExposedByDefault bool `json:"exposedByDefault,omitempty"`
	// DefaultEntrypoints are those of a router that names none; empty: all that are mapped.
	DefaultEntrypoints []string `json:"defaultEntrypoints,omitempty"`
	// DefaultHost is the host name of a router without a rule, with the placeholders of TraefikHost; empty: it is refused.
	DefaultHost string           `json:"defaultHost,omitempty"`
	Mappings    []TraefikMapping `json:"mappings,omitempty"`
	// TLSDomains get ACME certificates for all routes that they cover, as in an entrypoint's http.tls.domains.
	TLSDomains []string `json:"tlsDomains,omitempty"`
	// Level says which labels are served, so that an upgrade opens no router by itself; 0 is 1.
	Level int `json:"level,omitempty"`
	// RuleSyntax is that of the routers that name none, v2 or v3; empty: rules of both are served, with the patterns of v3.
	RuleSyntax string `json:"ruleSyntax,omitempty"`
	// LocalNames is the access to routes without a public host name on a public entrypoint: TraefikPrivate or
	// TraefikPublic. Empty: private.
	LocalNames string `json:"localNames,omitempty"`
	// Constraints is Traefik's expression for the containers whose labels are read; empty: all.
	Constraints string `json:"constraints,omitempty"`
	// Network is for containers without the label traefik.docker.network.
	Network string `json:"network,omitempty"`
	// Closed is why no router is served; empty: they are.
	Closed string `json:"closed,omitempty"`
}

// The values of TraefikLabels.LocalNames.
const (
	TraefikPrivate = "private"
	TraefikPublic  = "public"
)

// TraefikLevel is the highest Level. Level 1 serves what release 0.2.0 did.
const TraefikLevel = 2

// TraefikMapping gives the settings of a route to the routers that use a name.
type TraefikMapping struct {
	Kind string `json:"kind"` // one of TraefikKinds
	Name string `json:"name"` // as in labels, such as auth@file
	// Redirect marks an entrypoint or a middleware that sends plain HTTP to HTTPS.
	Redirect bool `json:"redirect,omitempty"`
	// Settings of an entrypoint have Public or Private, and AllowHTTP if it has no TLS. They have no host, path or service.
	Settings IngressRoute `json:"settings"`
	// Options are translated like labels, after the Settings.
	Options []TraefikOption `json:"options,omitempty"`
	// Closed is why the routers that use the name are not served; empty: they are.
	Closed string `json:"closed,omitempty"`
}

// What a TraefikMapping names.
const (
	TraefikEntrypoint   = "entrypoint"
	TraefikMiddleware   = "middleware"
	TraefikCertResolver = "certresolver"
	TraefikTransport    = "transport"
	TraefikTLSOptions   = "tls_options"
	TraefikRouter       = "router" // one that no label defines
)

// TraefikKinds are the directives that begin a TraefikMapping.
var TraefikKinds = []string{TraefikEntrypoint, TraefikMiddleware, TraefikCertResolver, TraefikTransport, TraefikTLSOptions,
	TraefikRouter}

// TraefikSettings are the other directives of a traefik_labels block.
var TraefikSettings = []Setting[TraefikLabels]{
	One("level", "NUMBER", "2 also serves the routers that nodenet 0.2.0 refused (default: 1)",
		func(t *TraefikLabels) *int { return &t.Level }, word.IntIn(1, TraefikLevel)),
	One("rule_syntax", "v2|v3", "that of Traefik; v2 reads patterns such as {id:[0-9]+} (default: both, with the patterns of v3)",
		func(t *TraefikLabels) *string { return &t.RuleSyntax }, word.OneOf("v2", "v3")),
	closedSetting("no router is served", func(t *TraefikLabels) *string { return &t.Closed }),
	One("local_names", "ACCESS", "private or public, for routes with a local-use name or none (default: private)",
		func(t *TraefikLabels) *string { return &t.LocalNames }, parseLocalNames),
	One("constraints", "EXPRESSION", "read only containers whose labels match, as with providers.docker.constraints",
		func(t *TraefikLabels) *string { return &t.Constraints }, parseText).WithTypos(func(string) error { return nil }),
	One("network", "NAME", "network of containers without the label traefik.docker.network",
		func(t *TraefikLabels) *string { return &t.Network }, parseText),
	Flag("exposed_by_default", "also read containers without traefik.enable",
		func(t *TraefikLabels) *bool { return &t.ExposedByDefault }),
	Each("default_entrypoints", "NAME...", "entrypoints of a router that names none (default: all that are mapped)",
		func(t *TraefikLabels) *[]string { return &t.DefaultEntrypoints }, func(s string) (string, error) { return s, nil }),
	One("default_host", "PATTERN", "host name of a router without a rule, such as {service}.example.com",
		func(t *TraefikLabels) *string { return &t.DefaultHost }, parseDefaultHost).WithTypos(func(string) error { return nil }),
	Each("tls_domains", "NAME...", "names and wildcards whose ACME certificates serve all routes that they cover",
		func(t *TraefikLabels) *[]string { return &t.TLSDomains }, parseCertificateName),
}

func parseLocalNames(s string) (string, error) { return word.OneOf(TraefikPrivate, TraefikPublic)(s) }

// TraefikHost fills in the placeholders of a DefaultHost. name is Traefik's own name for the container.
func TraefikHost(pattern, name, service, container string) string {
	return strings.NewReplacer("{name}", name, "{service}", service, "{container}", container).Replace(pattern)
}

func parseDefaultHost(s string) (string, error) {
	host := TraefikHost(s, "a", "a", "a")
	if _, err := word.Domain(host); err != nil || host == s {
		return "", fmt.Errorf("%s: write a host name with {service}, {container} or {name} in it", word.Shown(s))
	}
	return s, nil
}

// Find returns the mapping of a name, or nil. As in labels, a name without a provider is one of Docker's.
func (t *TraefikLabels) Find(kind, name string) *TraefikMapping {
	for i := range t.Mappings {
		m := &t.Mappings[i]
		if m.Kind == kind && strings.TrimSuffix(m.Name, "@docker") == strings.TrimSuffix(name, "@docker") {
			return m
		}
	}
	return nil
}

// Approves reports whether a mapping has an authentication service. t may be nil.
func (t *TraefikLabels) Approves(a AuthService) bool {
	return t != nil && slices.ContainsFunc(t.Mappings, func(m TraefikMapping) bool { return m.Settings.ForwardAuth == a })
}

// Validate returns the first error in the block, or nil.
func (t *TraefikLabels) Validate() error {
	for i := range t.Mappings {
		m := &t.Mappings[i]
		if err := m.Validate(); err != nil {
			return fmt.Errorf("%s %s: %w", m.Kind, m.Name, err)
		}
	}
	if _, err := parseDefaultHost(t.DefaultHost); t.DefaultHost != "" && err != nil {
		return fmt.Errorf("default_host %w", err)
	}
	for _, name := range t.TLSDomains {
		if _, err := parseCertificateName(name); err != nil {
			return fmt.Errorf("tls_domains %w", err)
		}
	}
	if t.Level < 0 || t.Level > TraefikLevel {
		return fmt.Errorf("level %d: write a number from 1 to %d", t.Level, TraefikLevel)
	}
	if _, err := parseLocalNames(t.LocalNames); t.LocalNames != "" && err != nil {
		return fmt.Errorf("local_names %w", err)
	}
	for _, name := range t.DefaultEntrypoints {
		if t.Find(TraefikEntrypoint, name) == nil {
			return fmt.Errorf("default_entrypoints %s: not mapped, add `entrypoint %[1]s public` or `private`", name)
		}
	}
	return nil
}

// Validate returns what is wrong with a mapping, or nil.
func (m *TraefikMapping) Validate() error {
	r, entrypoint := m.Settings, m.Kind == TraefikEntrypoint
	switch {
	case !slices.Contains(TraefikKinds, m.Kind) || m.Name == "":
		return errors.New("no kind and name, write e.g. `middleware auth@file`")
	case m.Redirect && !entrypoint && m.Kind != TraefikMiddleware:
		return errors.New("only an entrypoint or a middleware can redirect")
	case m.Redirect && m.Closed != "":
		return errors.New("redirect and closed exclude each other")
	case entrypoint && m.Redirect && len(Print(&r, IngressSettings)) > 0:
		return errors.New("an entrypoint that redirects has no settings")
	case entrypoint && !m.Redirect && !r.Public && !r.Private:
		return errors.New("write public, private or redirect after its name")
	case !entrypoint && (r.Public || r.AllowHTTP):
		return errors.New("public and allow_http belong to an entrypoint, remove them")
	case r.PassThrough || r.StringPrefix || len(r.MatchHost)+len(r.MatchPath) > 0:
		return errors.New("pass_through, string_prefix, match_host and match_path follow from a router's labels, remove them")
	}
	if err := m.validateOptions(); err != nil {
		return err
	}
	r.Host, r.Path, r.Exact, r.Service = "router.invalid", "/router", false, ""
	if r.Redirect == "" {
		r.Service = "router.default"
	}
	r.BackendTLS = r.BackendTLS || m.Kind == TraefikTransport && r.Redirect == "" // the service's scheme decides
	return r.Validate()
}
