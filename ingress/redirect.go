package ingress

import (
	"cmp"
	"net/http"
	"net/url"
	"strings"
)

// redirectOf returns where the route sends a client that has asked for a URL, and with which status; 0: nowhere.
// asked is the client's Host header, and clean the path by which the request was routed.
func (r *route) redirectOf(scheme, asked string, u *url.URL, clean string) (location string, status int) {
	if len(r.RedirectRules) > 0 {
		if location, status = r.redirectByRules(scheme, asked, u); status != 0 {
			return location, status
		}
	}
	if r.AddSlash && clean == r.Path {
		return (&url.URL{Path: r.Path + "/", RawQuery: u.RawQuery}).String(), http.StatusPermanentRedirect
	}
	if r.Redirect == "" && r.OnlyRedirects() {
		return "", http.StatusNotFound
	}
	if r.Redirect == "" {
		return "", 0
	}
	to, err := url.Parse(r.Redirect)
	if err != nil {
		return r.Redirect, http.StatusInternalServerError // Validate lets none pass
	}
	from := strings.TrimSuffix(r.Path, "/")
	rest, ok := strings.CutPrefix(u.EscapedPath(), from)
	if !ok || rest != "" && rest[0] != '/' { // the client escaped or doubled what it need not
		rest = (&url.URL{Path: strings.TrimPrefix(clean, from)}).EscapedPath()
	}
	path, target := to.EscapedPath(), cmp.Or(to.Path, "/")
	if !r.Exact && rest != "" && clean != "/" {
		if rest[0] == '/' { // otherwise the path has matched within a segment
			path = strings.TrimSuffix(path, "/")
		}
		path += rest
	}
	to.RawPath = "/" + strings.TrimLeft(path, "/") // a browser takes //x for the host x
	to.Path, _ = url.PathUnescape(to.RawPath)      // it consists of escaped paths
	to.RawQuery = strings.Trim(to.RawQuery+"&"+u.RawQuery, "&")
	if strings.EqualFold(to.Host, asked) && r.Covers(target) && r.meets(asked, target) {
		return to.String(), http.StatusLoopDetected // a wildcard covers the name that it redirects to
	}
	return to.String(), cmp.Or(r.RedirectStatus, http.StatusPermanentRedirect)
}

// whyNoRedirect explains the results of redirectOf that are errors.
var whyNoRedirect = map[int]string{
	http.StatusBadRequest:   "redirect_regexp gives no valid URL for this request",
	http.StatusNotFound:     "no redirect_regexp matches, and the route has no service",
	http.StatusLoopDetected: "the route redirects to itself: add a route for the name that it redirects to",
}

// keepingMethod has the statuses after which a client repeats its method and body (RFC 9110 section 15.4).
var keepingMethod = map[int]int{
	http.StatusMovedPermanently: http.StatusPermanentRedirect,
	http.StatusFound:            http.StatusTemporaryRedirect,
}

// redirected answers a request that its route sends elsewhere, and reports whether it did.
func (x *exchange) redirected(w http.ResponseWriter, r *http.Request) bool {
	location, status := x.route.redirectOf(x.caller.scheme(), r.Host, r.URL, x.path)
	if status == 0 {
		return false
	}
	if x.route.Redirect == "" && r.Method != http.MethodGet {
		status = cmp.Or(keepingMethod[status], status)
	}
	x.status = status
	if why := whyNoRedirect[status]; why != "" {
		http.Error(w, why, status)
		return true
	}
	w.Header().Set("Location", location)
	change(w.Header(), x.route.ResponseHeaders)
	w.WriteHeader(status)
	return true
}
