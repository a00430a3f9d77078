package ingress

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"net/url"
	"path"
	"strings"

	"nodenet/api"
	"nodenet/spec"
)

// Trace returns what becomes of a request for a URL, and why.
func (s *Server) Trace(_ context.Context, q url.Values) (*api.IngressTrace, error) {
	text := q.Get("url")
	if !strings.Contains(text, "://") {
		text = "https://" + text
	}
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" {
		return nil, api.Invalid("%s: not a URL, write e.g. https://photos.example.com/album", q.Get("url"))
	}
	host, ok := hostOf(u.Host)
	if !ok {
		return &api.IngressTrace{URL: u.String(), Problem: "refused: the host is not valid"}, nil
	}
	t := s.table.Load()
	path, refusal := t.routedPath(host, u.Path)
	if refusal != "" {
		return &api.IngressTrace{URL: u.String(), Problem: "refused: " + refusal}, nil
	}
	r := cmp.Or(t.find(host, path), t.webUIByHost(host))
	if p := t.passed(host); p != nil && u.Scheme == "https" {
		r = p
	}
	if r == nil {
		return &api.IngressTrace{URL: u.String(), Problem: fmt.Sprintf("no route has this host name and path; %d routes have the host name",
			len(t.hosts[host]))}, nil
	}
	out := &api.IngressTrace{URL: u.String(), Route: r.Key(), Service: r.To(), Problem: r.why,
		Backends: []netip.AddrPort{}, Private: r.Private, MaxUploadMB: r.MaxUploadMB}
	clients, open := allowlist(r.Clients, r.sources)
	out.Clients = clients
	if !open && len(clients) == 0 {
		out.Problem = "refused: " + whyNobody(r.IngressRoute)
	}
	for _, user := range r.Users {
		name, _, _ := strings.Cut(user, ":")
		out.Users = append(out.Users, name)
	}
	if named := t.named(host); named != nil && named.Certificate != "" && !r.PassThrough &&
		(u.Scheme == "https" || s.redirects(r)) {
		out.CertificateRoute = named.Key()
	}
	switch {
	case r.Host == "":
		out.Why = "it is for every name"
	case r.Host == host:
		out.Why = "the host name matches"
	case r == t.webUI:
		out.Why = "the web UI also opens at this address"
	default:
		out.Why = r.Host + " matches the host name"
	}
	switch {
	case r.PassThrough:
		out.Why += ", and pass_through takes all its paths"
	case r.Exact:
		out.Why += ", and just this path"
	case r.Path != "/":
		out.Why += ", and no other route has a longer part of the path"
	}
	if r.Conditional() {
		out.Why += ", and the request meets its conditions"
	}
	if len(r.sources) > 0 {
		out.Why += "; `source` of its service limits the clients"
	}
	if absent := r.absentFor(host, path); absent != nil {
		out.Problem = whyAbsent(absent.key)
	} else if e := cmp.Or(t.evaded(r, host, path), t.evadedByEscape(r, host, u)); e != nil && !r.PassThrough {
		out.Problem = "refused: a backend may take the path for that of the protected route " + e.key
	}
	if r.auth != nil {
		out.Auth = r.ForwardAuth.String()
		if r.auth.why != "" {
			out.Problem = cmp.Or(out.Problem, "forward_auth: "+r.auth.why)
		}
		out.Problem = cmp.Or(out.Problem, t.loginProblem(r, host))
	}
	if to, status := r.redirectOf(u.Scheme, u.Host, u, path); whyNoRedirect[status] != "" {
		out.Problem = whyNoRedirect[status]
	} else {
		out.Redirect = to
	}
	if u.Scheme == "http" && s.redirects(r) {
		out.Redirect = "https://" + s.secureHost(u.Host) + u.RequestURI()
	}
	port := map[string]uint16{"http": s.opt.HTTP, "https": s.opt.HTTPS}[u.Scheme]
	closed, _ := s.closed(port)
	if port == 0 {
		closed = "this node accepts no requests in " + u.Scheme + ": see `ingress` in the node block of its Nodefile"
	}
	out.Problem = cmp.Or(out.Problem, closed)
	out.Failure = s.failures.last(r)
	if r.auth != nil {
		if last := s.failures.last(r.auth); last != "" {
			out.Failure = strings.TrimPrefix(out.Failure+"; forward_auth "+last, "; ")
		}
	}
	for _, to := range r.targets() {
		for _, text := range to.outliers.describe() {
			out.Failure = strings.TrimPrefix(out.Failure+"; "+text, "; ")
		}
	}
	seen := *u
	if _, valid := r.changePath(&seen, path); !valid {
		out.Problem = cmp.Or(out.Problem, "refused: "+whyRewrite)
	} else if seen.Path != u.Path {
		out.Path = seen.EscapedPath()
	}
	for _, b := range r.backends {
		out.Backends = append(out.Backends, b.addr)
	}
	return out, nil
}

// loginProblem returns why browsers that ask for a host would not arrive at a route's auth_login; empty: they do.
func (t *table) loginProblem(r *route, host string) string {
	login, err := url.Parse(r.AuthLogin)
	if r.AuthLogin == "" || err != nil {
		return ""
	}
	if other, _ := hostOf(login.Host); login.Host != "" && other != host {
		if host = other; len(t.hosts[host]) == 0 {
			return "" // it may be served elsewhere
		}
	}
	page := path.Clean("/" + login.Path)
	problem := "no route matches, so browsers get 404"
	open, taken := spec.IngressRoute{Host: r.Host, Path: path.Dir(page)}, "/"
	if len(t.hosts[host]) > 0 {
		open.Host = host
	}
	if found := t.find(host, cmp.Or(login.Path, "/")); found != nil {
		if found.AuthLogin == "" || found.ForwardAuth != r.ForwardAuth {
			return ""
		}
		problem = "it needs a login itself, so browsers are redirected without end unless forward_auth lets it pass"
		taken = found.Path
	}
	if len(open.Path) <= len(taken) {
		open.Path = page
	}
	if len(open.Path) <= len(taken) { // an open route would replace the protected one
		return fmt.Sprintf("auth_login %s: %s: name a page of the login service", r.AuthLogin, problem)
	}
	return fmt.Sprintf("auth_login %s: %s: run `nodectl ingress add '%s' %s`", r.AuthLogin, problem,
		strings.ReplaceAll(open.Key(), "'", `'\''`), r.auth.To())
}
