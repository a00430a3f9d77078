package spec

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	"nodenet/spec/word"
)

// TraefikOption is an option in Traefik's own words, as in a label after the name of a router or middleware.
type TraefikOption struct {
	Name  string `json:"name"` // in lower case, such as basicauth.users
	Value string `json:"value,omitempty"`
}

// TraefikMappingSettings are the directives in the braces of a TraefikMapping that are no settings of a route.
var TraefikMappingSettings = []Setting[TraefikMapping]{
	closedSetting("the routers that use this name are not served",
		func(m *TraefikMapping) *string { return &m.Closed }),
	Setting[TraefikMapping]{
		Name: "option", Args: "NAME [VALUE]", Help: "an option of Traefik, written as in a label", Repeat: true, Commas: true,
		Typos: func([]string) error { return nil },
		Set: func(m *TraefikMapping, args []string) error {
			o := TraefikOption{Name: strings.ToLower(args[0]), Value: strings.Join(args[1:], " ")}
			m.Options = append(slices.Clip(m.Options), o)
			return nil
		},
		Lines: func(m *TraefikMapping) []Directive {
			return linesOf(m.Options, func(o TraefikOption) []string {
				if o.Value == "" {
					return []string{o.Name}
				}
				return []string{o.Name, o.Value}
			})
		},
	}.WithSecret(secretOptions),
}

func closedSetting[T any](help string, at func(*T) *string) Setting[T] {
	return One("closed", "REASON", help, at, parseText).WithTypos(func(string) error { return nil })
}

func parseText(s string) (string, error) {
	if strings.TrimSpace(s) == "" {
		return "", errors.New(`"": write a text, or remove the line`)
	}
	return s, nil
}

// Option returns the value of an option, or "".
func (m *TraefikMapping) Option(name string) string {
	for _, o := range m.Options {
		if o.Name == name {
			return o.Value
		}
	}
	return ""
}

func (m *TraefikMapping) validateOptions() error {
	seen := map[string]bool{}
	for _, o := range m.Options {
		ofEntrypoint := slices.Contains([]string{"middlewares", "tls.options", "tls.certresolver"}, o.Name)
		switch {
		case o.Name == "" || o.Name != strings.ToLower(o.Name) || strings.ContainsAny(o.Name, "=: "):
			return errors.New("option: write a name in lower case, a space and the value")
		case seen[o.Name]:
			return fmt.Errorf("option %s: is there twice, keep one and separate a list with commas", word.Shown(o.Name))
		case m.Redirect:
			return errors.New("redirect and option exclude each other")
		case m.Kind == TraefikEntrypoint && !ofEntrypoint:
			return fmt.Errorf("option %s: an entrypoint has middlewares, tls.options and tls.certresolver", word.Shown(o.Name))
		case !slices.Contains([]string{TraefikEntrypoint, TraefikMiddleware, TraefikRouter}, m.Kind):
			return errors.New("option belongs to an entrypoint, a middleware or a router, remove it")
		}
		seen[o.Name] = true
	}
	if m.Kind == TraefikRouter && (m.Option("rule") == "" || len(Print(&m.Settings, IngressSettings)) > 0) {
		return errors.New("a router has `option rule RULE` and other options, and no settings of a route")
	}
	return nil
}

var secretOptions = Secret[TraefikMapping]{
	Text: func(text string, mask Mask) string { return hideAfter(1, text, mask) },
	Value: func(m *TraefikMapping, mask Mask) {
		m.Options = slices.Clone(m.Options)
		for i, o := range m.Options {
			m.Options[i].Value = o.hidden(mask)
		}
	},
}

// valueMatcher finds the first matcher of a rule that compares a header or a parameter, which may be a token.
var valueMatcher = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(?i)\b(header|query)\w*\s*\(`) })

// hidden masks what would be secret as a setting of a route, and the values of all custom headers.
func (o TraefikOption) hidden(mask Mask) string {
	kind, _, _ := strings.Cut(o.Name, ".")
	switch {
	case o.Name == "rule":
		if at := valueMatcher().FindStringIndex(o.Value); at != nil {
			return maskFrom(o.Value, at[1], mask)
		}
	case o.Name == "forwardauth.address":
		return HideQuery(o.Value, mask)
	case o.Name == "basicauth.removeheader", o.Name == "basicauth.realm":
	case SecretName(o.Name), strings.HasPrefix(o.Name, "headers.custom"),
		slices.Contains([]string{"plugin", "addprefix", "replacepath", "replacepathregex"}, kind):
		return hideAll(o.Value, mask)
	}
	return o.Value
}
