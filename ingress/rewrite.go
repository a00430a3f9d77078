package ingress

import (
	"cmp"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"nodenet/spec"
)

// rewritten returns the path that the service sees in place of the route's.
func (r *route) rewritten() (to string, ok bool) {
	if r.StripPrefix {
		return "/", true
	}
	return r.ReplacePrefix, r.ReplacePrefix != ""
}

// toService changes the path of a request, and returns its target. clean is the path by which it was routed.
func (r *route) toService(u *url.URL, clean string) string {
	r.changePath(u, clean)
	return targetOf(u, r.OddPaths)
}

// changePath returns the prefix that the route's rewrites strip. It is false if they give no valid path.
func (r *route) changePath(u *url.URL, clean string) (stripped string, valid bool) {
	if to, ok := r.rewritten(); ok {
		r.replacePath(u, clean, to)
	}
	if !r.OddPaths {
		oneSlash(u)
	}
	if len(r.Rewrites) == 0 {
		return "", true
	}
	return r.regexps.rewrite(u)
}

// rewrites is changePath for a copy of a URL.
func (r *route) rewrites(u url.URL, clean string) (stripped string, valid bool) {
	return r.changePath(&u, clean)
}

const whyRewrite = "the rewritten path is not valid, or has . or .. in it"

// refusedRewrite answers a request whose rewritten path a backend could resolve to another one, and reports whether it did.
func (x *exchange) refusedRewrite(w http.ResponseWriter, r *http.Request) bool {
	if len(x.route.Rewrites) == 0 {
		return false
	}
	stripped, valid := x.route.rewrites(*r.URL, x.path)
	x.stripped = stripped
	if !valid {
		x.status = http.StatusBadRequest
		http.Error(w, whyRewrite, x.status)
	}
	return !valid
}

func (r *route) replacePath(u *url.URL, clean, to string) {
	from := strings.TrimSuffix(r.Path, "/")
	plain, raw := strings.TrimPrefix(clean, from), "" // the client escaped or doubled what it need not
	rest, ok := strings.CutPrefix(rawPath(u), from)
	if ok && (rest == "" || rest[0] == '/' || r.StringPrefix && rest[0] != '%') {
		plain, raw = strings.TrimPrefix(u.Path, from), rest
	}
	if r.Exact || plain == "" {
		u.Path, u.RawPath = to, ""
		return
	}
	if plain[0] == '/' { // otherwise the path has matched within a segment
		to = strings.TrimSuffix(to, "/")
	}
	if u.Path = to + plain; raw != "" {
		raw = (&url.URL{Path: to}).EscapedPath() + raw
	}
	u.RawPath = raw
}

// rawPath returns a path as it was written. EscapedPath would write all of it anew if it has a character such as |.
func rawPath(u *url.URL) string {
	if u.RawPath != "" {
		return u.RawPath
	}
	return u.EscapedPath()
}

// The characters that would give a path another end or other segments at some backends.
var (
	escapeEnds  = strings.NewReplacer(" ", "%20", "#", "%23")
	escapeSlash = strings.NewReplacer(`\`, "%5C")
)

// targetOf returns the path and query of a URL as they were written.
func targetOf(u *url.URL, odd bool) string {
	target := escapeEnds.Replace(cmp.Or(rawPath(u), "/"))
	if !odd {
		target = escapeSlash.Replace(target)
	}
	if u.RawQuery != "" || u.ForceQuery {
		target += "?" + u.RawQuery
	}
	return target
}

// oneSlash removes the empty segments at the start of a path. Some backends take //x/admin for the path /admin of a
// host x (RFC 3986 section 4.2).
func oneSlash(u *url.URL) {
	if strings.HasPrefix(u.Path, "//") {
		raw := rawPath(u)
		n := max(len(raw)-len(strings.TrimLeft(raw, "/"))-1, 0)
		u.Path, u.RawPath = u.Path[n:], raw[n:]
	}
}

// routedPath returns the path by which a request is routed, or why it is refused. A route with odd_paths takes
// the dots in a path literally, unless a backend that resolves them could arrive at a protected route.
func (t *table) routedPath(host, path string) (routed, refusal string) {
	routed, clean := cleanPath(path)
	if clean && strings.Contains(routed, ".") && t.find(host, routed).exposesDots(routed) {
		return "", "the path has . or .. after the route's prefix"
	}
	if clean && !strings.HasPrefix(path, "//") {
		return routed, ""
	}
	if !strings.HasPrefix(path, "/") {
		return "", "the path does not begin with /"
	}
	if !clean {
		for routed = path; strings.Contains(routed, "//"); {
			routed = strings.ReplaceAll(routed, "//", "/")
		}
	}
	found := t.find(host, routed)
	if found == nil || !found.OddPaths {
		if clean {
			return routed, ""
		}
		return "", "the path has . or .. in it"
	}
	if t.sharesWithProtected(host, found) {
		return "", "the path is ambiguous, and a protected route of this host forwards to the same service"
	}
	return routed, ""
}

// exposesDots reports whether a clean path gets a dot segment by losing its prefix, as /api../admin does with
// string_prefix. The route may be nil.
func (r *route) exposesDots(path string) bool {
	if r == nil || !r.StringPrefix {
		return false
	}
	_, rewrites := r.rewritten()
	_, clean := cleanPath("/" + strings.TrimPrefix(path, r.Path))
	return rewrites && !clean
}

// sharesWithProtected reports whether another route of a host is protected, and has a route's service or a backend of it.
func (t *table) sharesWithProtected(host string, r *route) bool {
	if len(r.absent) > 0 {
		return true
	}
	shared := func(b backend) bool {
		return slices.ContainsFunc(r.backends, func(own backend) bool { return own.addr == b.addr })
	}
	for _, routes := range t.routesOf(host) {
		for _, o := range routes {
			if o != r && o.guardedFrom(r) && (spec.KeyOf(o.Service) == spec.KeyOf(r.Service) || slices.ContainsFunc(o.backends, shared)) {
				return true
			}
		}
	}
	return false
}

// toClient changes where a service sends the client: the service knows neither the route's path, nor the client's
// scheme and port, nor, if the route sets another one, the host name. asked is the host that the backend at was
// asked for, and origin has the scheme and host that the client used. A path of another route stays as it is, and so
// does each byte that need not change.
func (r *route) toClient(location, asked string, at netip.AddrPort, origin url.URL, isOthers func(path string) bool) string {
	u, err := url.Parse(location)
	if err != nil || u.Host == "" && (u.Scheme != "" || strings.HasPrefix(location, "//")) {
		return location
	}
	site, path, end := "", location, ""
	if i := strings.IndexAny(path, "?#"); i >= 0 {
		path, end = path[:i], path[i:]
	}
	if u.Host != "" {
		name, _ := cutPort(asked)
		own := []string{asked, name + ":" + strconv.Itoa(int(at.Port())), at.String()} // nginx names its own port
		if at.Port() == 80 && u.Scheme == "http" || at.Port() == 443 && u.Scheme == "https" {
			own = append(own, name)
		}
		if origin.Host == "" || !slices.ContainsFunc(own, func(h string) bool { return strings.EqualFold(h, u.Host) }) {
			return location
		}
		scheme, rest, _ := strings.Cut(path, "//")
		authority, _, _ := strings.Cut(rest, "/")
		if path = rest[len(authority):]; u.Scheme == "http" && origin.Scheme != "http" {
			scheme = origin.Scheme + ":"
		}
		if !strings.EqualFold(u.Host, origin.Host) {
			authority = authority[:strings.LastIndexByte(authority, '@')+1] + origin.Host
		}
		site = scheme + "//" + authority
	}
	to, ok := r.rewritten()
	if !ok || !strings.HasPrefix(path, "/") || to == "/" && (r.Path != "/" && r.Covers(u.Path) || isOthers(u.Path)) {
		return site + path + end
	}
	from := (&url.URL{Path: r.Path}).EscapedPath()
	switch rest, ok := strings.CutPrefix(path, strings.TrimSuffix(to, "/")); {
	case !ok || strings.HasPrefix(rest, "//"): // without its path, the latter would be a host
	case rest == "":
		path = from
	case rest[0] == '/' && !r.Exact && !strings.HasPrefix(rest, `/\`): // browsers take that for //
		path = strings.TrimSuffix(from, "/") + rest
	}
	return site + path + end
}

// change sets and removes headers.
func change(to http.Header, headers []spec.Header) {
	for _, h := range headers {
		if h.Value == "" {
			to.Del(h.Name)
		} else {
			to.Set(h.Name, h.Value)
		}
	}
}
