package ingress

import (
	"cmp"
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"nodenet/spec"
)

// regexps are the compiled regular expressions of a route.
type regexps struct {
	hosts, paths []condition
	redirects    []*regexp.Regexp // of RedirectRules
	rewrites     []rewriteRule
}

type condition struct {
	re    *regexp.Regexp
	loose *regexp.Regexp // ignores case, and takes a line break for any character
	not   bool
}

type rewriteRule struct {
	re *regexp.Regexp
	to string
}

// compileRegexps returns nil if a route has none. The route must be valid.
func compileRegexps(r *spec.IngressRoute) *regexps {
	if r.Regexps() == 0 {
		return nil
	}
	out := new(regexps)
	for _, m := range r.MatchHost {
		out.hosts = append(out.hosts, condition{re: regexp.MustCompile(m.Regexp), not: m.Not})
	}
	for _, m := range r.MatchPath {
		c := condition{re: regexp.MustCompile(m.Regexp), not: m.Not}
		c.loose = c.re
		if loose, err := regexp.Compile("(?is)" + m.Regexp); err == nil {
			c.loose = loose
		}
		out.paths = append(out.paths, c)
	}
	for _, rule := range r.RedirectRules {
		out.redirects = append(out.redirects, regexp.MustCompile(rule.Regexp))
	}
	for _, rule := range r.Rewrites {
		out.rewrites = append(out.rewrites, rewriteRule{regexp.MustCompile(rule.Regexp), rule.To})
	}
	return out
}

func allHold(conditions []condition, text string) bool {
	for _, c := range conditions {
		if c.re.MatchString(text) == c.not {
			return false
		}
	}
	return true
}

// match reports whether a request meets the route's conditions.
func (x *regexps) match(host, path string) bool {
	return allHold(x.hosts, host) && allHold(x.paths, path)
}

// matchLoosely is match for a result of loosely.
func (x *regexps) matchLoosely(host, loose string) bool {
	bare := cmp.Or(strings.TrimSuffix(loose, "/"), "/")
	for _, c := range x.paths {
		if matches := c.loose.MatchString(loose) || c.loose.MatchString(bare); matches == c.not {
			return false
		}
	}
	return allHold(x.hosts, host)
}

// takesPath reports whether a route may get a path, for some host.
func takesPath(r *spec.IngressRoute, path string) bool {
	return r.Covers(path) && (len(r.MatchPath) == 0 || allHold(compileRegexps(r).paths, path))
}

// meets reports whether a Host header and a path meet the route's conditions, if it has any.
func (r *route) meets(asked, path string) bool {
	host, _ := hostOf(asked)
	return r.regexps == nil || r.regexps.match(host, path)
}

// redirectByRules is redirectOf for redirect_regexp.
func (r *route) redirectByRules(scheme, asked string, u *url.URL) (location string, status int) {
	rest := "://" + asked + targetOf(u, true)
	from := scheme + rest
	if r.RedirectAsHTTP {
		from = "http" + rest
	}
	for i, re := range r.regexps.redirects {
		rule := r.RedirectRules[i]
		location = re.ReplaceAllString(from, rule.To)
		if location == from {
			continue
		}
		if location == scheme+rest {
			return location, http.StatusLoopDetected
		}
		if strings.HasPrefix(location, "/") && !strings.HasPrefix(rule.To, "//") {
			location = "/" + strings.TrimLeft(location, `/\`) // a browser takes //x for the host x
		}
		to, err := url.Parse(location)
		if err != nil {
			return "", http.StatusBadRequest
		}
		return to.String(), cmp.Or(rule.Status, http.StatusPermanentRedirect)
	}
	return "", 0
}

// maxRewritten bounds a path, since each rule can multiply its length.
const maxRewritten = 64 << 10

// rewrite applies the rules to a path. See changePath.
func (x *regexps) rewrite(u *url.URL) (stripped string, valid bool) {
	for _, rule := range x.rewrites {
		raw := rawPath(u)
		if rule.to != "" {
			if len(rule.re.FindAllStringIndex(raw, -1))*len(rule.to) > maxRewritten {
				return "", false
			}
			raw = rule.re.ReplaceAllString(raw, rule.to)
		} else if at := rule.re.FindStringIndex(u.Path); at != nil && at[0] == 0 {
			stripped += (&url.URL{Path: u.Path[:at[1]]}).EscapedPath()
			raw = skipDecoded(raw, at[1])
		}
		raw = "/" + strings.TrimLeft(strings.ReplaceAll(raw, "?", "%3F"), "/")
		plain, err := url.PathUnescape(raw)
		if _, clean := cleanPath(plain); err != nil || !clean || len(raw) > maxRewritten {
			return "", false
		}
		u.Path = plain
		u.RawPath = raw
	}
	return stripped, true
}

// skipDecoded removes from an escaped path what decodes to its first n bytes.
func skipDecoded(raw string, n int) string {
	for ; n > 0 && raw != ""; n-- {
		if raw[0] == '%' && len(raw) >= len("%20") {
			raw = raw[len("%20"):]
		} else {
			raw = raw[1:]
		}
	}
	return raw
}
