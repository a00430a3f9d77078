package ingress

import (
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

// toService changes the path of a request. clean is the one by which it was routed.
func (r *route) toService(u *url.URL, clean string) {
	defer oneSlash(u)
	to, ok := r.rewritten()
	if !ok {
		return
	}
	from := strings.TrimSuffix(r.Path, "/")
	plain, raw := strings.TrimPrefix(clean, from), "" // the client escaped or doubled what it need not
	if rest, ok := strings.CutPrefix(u.EscapedPath(), from); ok && (rest == "" || rest[0] == '/') {
		plain, raw = strings.TrimPrefix(u.Path, from), rest
	}
	if r.Exact || plain == "" {
		u.Path, u.RawPath = to, ""
		return
	}
	to = strings.TrimSuffix(to, "/")
	if u.Path = to + plain; raw != "" {
		raw = to + raw
	}
	u.RawPath = raw
}

// oneSlash removes the empty segments at the start of a path. Some backends take //x/admin for the path /admin of a
// host x (RFC 3986 section 4.2).
func oneSlash(u *url.URL) {
	if strings.HasPrefix(u.Path, "//") {
		raw := u.EscapedPath()
		n := max(len(raw)-len(strings.TrimLeft(raw, "/"))-1, 0)
		u.Path, u.RawPath = u.Path[n:], raw[n:]
	}
}

// toClient changes where a service sends the client: the service knows neither the route's path, nor the client's
// scheme and port, nor, if the route sets another one, the host name. asked is the host that the backend at was
// asked for, and origin has the scheme and host that the client used.
func (r *route) toClient(location, asked string, at netip.AddrPort, origin url.URL) string {
	u, err := url.Parse(location)
	if err != nil || location == "" {
		return location
	}
	if u.Host != "" {
		name, _ := cutPort(asked)
		own := []string{asked, name + ":" + strconv.Itoa(int(at.Port())), at.String()} // nginx names its own port
		if at.Port() == 80 && u.Scheme == "http" {
			own = append(own, name)
		}
		if origin.Host == "" || !slices.ContainsFunc(own, func(h string) bool { return strings.EqualFold(h, u.Host) }) {
			return location
		}
		if u.Host = origin.Host; u.Scheme == "http" {
			u.Scheme = origin.Scheme
		}
	}
	if to, ok := r.rewritten(); ok && strings.HasPrefix(u.Path, "/") && !(r.StripPrefix && r.Covers(u.Path)) {
		to, from := strings.TrimSuffix(to, "/"), strings.TrimSuffix(r.Path, "/")
		rest, ok := strings.CutPrefix(u.EscapedPath(), to)
		switch {
		case !ok || strings.HasPrefix(rest, "//"): // without its path, the latter would be a host
		case rest == "":
			u.Path, u.RawPath = r.Path, ""
		case rest[0] == '/' && !r.Exact:
			u.Path, u.RawPath = from+strings.TrimPrefix(u.Path, to), from+rest
		}
	}
	return u.String()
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
