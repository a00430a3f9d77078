package spec

import (
	"fmt"
	"net/url"
	"regexp"
	"strings"
	"time"

	"nodenet/spec/word"
)

// CORS lets pages of other origins use a route. With any field set, the ingress responds to preflight requests itself.
type CORS struct {
	Origins []string `json:"origins,omitempty" cbor:"1,keyasint,omitempty"` // as browsers send them, or *
	// OriginRegexps are RE2 expressions that may match anywhere in an origin.
	OriginRegexps []string `json:"originRegexps,omitempty" cbor:"2,keyasint,omitempty"`
	Methods       []string `json:"methods,omitempty" cbor:"3,keyasint,omitempty"`
	Headers       []string `json:"headers,omitempty" cbor:"4,keyasint,omitempty"` // that a page may send
	Expose        []string `json:"expose,omitempty" cbor:"5,keyasint,omitempty"`  // headers that a page may read
	Credentials   bool     `json:"credentials,omitempty" cbor:"6,keyasint,omitempty"`
	MaxAge        Duration `json:"maxAge,omitzero" cbor:"7,keyasint,omitempty"` // of a preflight response; 0: it is not cached
	Vary          bool     `json:"vary,omitempty" cbor:"8,keyasint,omitempty"`  // responses get Vary: Origin
	// AfterLogin makes preflight requests pass the route's login too. Its refusals then have no CORS headers.
	AfterLogin bool `json:"afterLogin,omitempty" cbor:"9,keyasint,omitempty"`
}

// Enabled reports whether any field is set.
func (c *CORS) Enabled() bool {
	return len(c.Origins)+len(c.OriginRegexps)+len(c.Methods)+len(c.Headers)+len(c.Expose) > 0 ||
		c.Credentials || c.MaxAge != 0 || c.Vary || c.AfterLogin
}

// corsSettings are a part of IngressSettings.
var corsSettings = []Setting[IngressRoute]{
	Each("cors_origin", "ORIGIN...", "origin whose pages may use the route (CORS), such as https://app.example.com, or *",
		func(r *IngressRoute) *[]string { return &r.CORS.Origins }, parseOrigin).WithTypos(originTypo),
	originRegexpSetting(),
	Each("cors_method", "METHOD...", "method that those pages may use, beside GET, HEAD and POST",
		func(r *IngressRoute) *[]string { return &r.CORS.Methods }, parseToken),
	Each("cors_header", "NAME...", "request header that those pages may send",
		func(r *IngressRoute) *[]string { return &r.CORS.Headers }, parseToken),
	Each("cors_expose", "NAME...", "response header that those pages may read",
		func(r *IngressRoute) *[]string { return &r.CORS.Expose }, parseToken),
	Flag("cors_credentials", "those pages may send cookies and passwords",
		func(r *IngressRoute) *bool { return &r.CORS.Credentials }),
	One("cors_max_age", "DURATION", "time for which browsers cache a preflight response (default: none)",
		func(r *IngressRoute) *Duration { return &r.CORS.MaxAge }, Between(time.Second, 365*24*time.Hour, time.Second)),
	Flag("cors_vary", "add Vary: Origin to responses, for caches", func(r *IngressRoute) *bool { return &r.CORS.Vary }),
	Flag("cors_after_login", "preflight requests must pass user and forward_auth too",
		func(r *IngressRoute) *bool { return &r.CORS.AfterLogin }),
}

// originRegexpSetting has one expression on each line, because it may contain commas.
func originRegexpSetting() Setting[IngressRoute] {
	s := Each("cors_origin_regexp", "REGEXP", `the same by a regular expression, such as ^https://\w+\.example\.com$`,
		func(r *IngressRoute) *[]string { return &r.CORS.OriginRegexps }, parseOriginRegexp)
	s.Commas = true
	s.Lines = func(r *IngressRoute) []Directive {
		return linesOf(r.CORS.OriginRegexps, func(expr string) []string { return []string{expr} })
	}
	return s.WithTypos(func(string) error { return nil })
}

func isWord(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(c rune) bool { return c <= ' ' || c > '~' })
}

// parseOrigin accepts more than origins, as Traefik does. Such a value matches no request, and originTypo finds it.
func parseOrigin(s string) (string, error) {
	if !isWord(s) || strings.Contains(s, ",") {
		return "", fmt.Errorf("%s: not an origin, write e.g. https://app.example.com", word.Shown(s))
	}
	return s, nil
}

// originTypo finds the values that no browser sends (RFC 6454 section 6.2).
func originTypo(s string) error {
	if s == "*" || s == "null" {
		return nil
	}
	u, err := url.Parse(s)
	if err != nil || u.Host == "" || s != strings.ToLower(u.Scheme+"://"+u.Host) || strings.Contains(s, "*") ||
		u.Scheme == "https" && u.Port() == "443" || u.Scheme == "http" && u.Port() == "80" {
		return fmt.Errorf("%s: matches no origin, write e.g. https://app.example.com: in lower case, without a path, "+
			"a default port or a wildcard", word.Shown(s))
	}
	return nil
}

func parseOriginRegexp(s string) (string, error) {
	if _, err := regexp.Compile(s); err != nil || !isWord(s) {
		return "", fmt.Errorf(`%s: not a regular expression without blanks, write e.g. ^https://\w+\.example\.com$`,
			word.Shown(s))
	}
	return s, nil
}

// parseToken parses a method or the name of a header (RFC 9110 section 5.6.2).
func parseToken(s string) (string, error) {
	if !isWord(s) || strings.ContainsAny(s, `()<>@,;:\"/[]?={}`) {
		return "", fmt.Errorf("%s: not a method or the name of a header, write each as a word of its own", word.Shown(s))
	}
	return s, nil
}
