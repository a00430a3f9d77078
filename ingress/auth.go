package ingress

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"nodenet/ingress/http1"
)

// Forward authentication follows the convention of Traefik and Caddy, which oauth2-proxy, Authelia and authentik know:
// a GET with the client's headers asks the service. An answer of 2xx lets the request pass, and the client gets any
// other.

// authWait is how long the authentication service has for its answer.
const authWait = 30 * time.Second

var errAuthSlow = fmt.Errorf("no response within %s", authWait)

// newAuthRoute returns the route to the authentication service of another one, or nil.
func newAuthRoute(r Route) *route {
	if !r.Authenticated() {
		return nil
	}
	auth := newRoute(Route{IngressRoute: r.ForwardAuth.Route(), Target: r.Auth})
	auth.key = "forward_auth of " + r.Key() // no route of a table has it
	auth.ofAuth = true
	if auth.outliers != nil {
		auth.outliers.subject = r.Key()
	}
	return auth
}

// grant has the headers with which an authentication service has let a request pass.
type grant http.Header

// denied asks the route's authentication service. It answers a request that may not pass, and reports whether it did.
func (x *exchange) denied(w http.ResponseWriter, r *http.Request) bool {
	if x.route.auth == nil {
		return false
	}
	ctx, cancel := context.WithTimeoutCause(r.Context(), authWait, errAuthSlow)
	defer cancel()
	ask := &exchange{Server: x.Server, route: x.route.auth, caller: x.caller, host: x.host, began: time.Now()}
	defer ask.end()
	var answer *http.Response
	question, owner := x.authRequest(r).WithContext(ctx), x.owner(r)
	err := ask.tryBackends(ctx, func(at netip.AddrPort) (again bool, err error) {
		question.URL.Host = at.String()
		answer, err = x.pool.Send(&http1.Call{To: http1.Target{Addr: at, Owner: owner}, Request: question})
		return err != nil && !errors.Is(err, http1.ErrRequest), err
	})
	if err != nil {
		if context.Cause(ctx) == errAuthSlow {
			err = errAuthSlow
		}
		ask.fail(w, r, err)
		x.status = ask.status
		return true
	}
	defer answer.Body.Close()
	ask.route.outcome.succeeded()
	ask.attemptAnswered(answer.StatusCode)
	if answer.StatusCode/100 != 2 {
		x.passDenial(w, r, answer)
		return true
	}
	x.grant = grant(answer.Header)
	if answer.ContentLength > 0 && answer.ContentLength <= 64<<10 {
		_, _ = io.Copy(io.Discard, answer.Body) // only so that the connection can be used again
	}
	return false
}

// passDenial gives the client the answer of the authentication service, or sends it to the login page.
func (x *exchange) passDenial(w http.ResponseWriter, r *http.Request, answer *http.Response) {
	x.status = answer.StatusCode
	if x.status == http.StatusUnauthorized && x.route.AuthLogin != "" && isNavigation(r) {
		x.status = http.StatusFound
		w.Header()["Set-Cookie"] = answer.Header["Set-Cookie"]
		w.Header().Set("Location", loginURL(x.route.AuthLogin, x.caller.scheme()+"://"+r.Host+x.target(r)))
		w.Header().Set("Cache-Control", "no-store")
		change(w.Header(), x.route.ResponseHeaders)
		w.WriteHeader(x.status)
		return
	}
	dropHops(answer.Header)
	w.Header()["Content-Type"] = nil // net/http would guess one
	maps.Copy(w.Header(), answer.Header)
	change(w.Header(), x.route.ResponseHeaders) // without those of CORS, a page could not read the refusal
	w.WriteHeader(x.status)
	if _, err := io.Copy(w, answer.Body); err != nil && err != http.ErrBodyNotAllowed {
		panic(http.ErrAbortHandler) // the client learns that there should be more
	}
}

// target is the path and query of a request, in the spelling by which it was routed. Rules of the authentication
// service for /admin would miss //admin.
func (x *exchange) target(r *http.Request) string {
	if r.URL.Path == x.path {
		return r.URL.RequestURI()
	}
	return (&url.URL{Path: x.path, RawQuery: r.URL.RawQuery}).RequestURI()
}

// aboutContent are headers that concern the request's body or its answer, and would confuse the question.
var aboutContent = []string{
	"Content-Length", "Content-Type", "Content-Encoding", "Expect", "Range",
	"If-Range", "If-Match", "If-None-Match", "If-Modified-Since", "If-Unmodified-Since",
}

// authRequest returns the question whether a request may pass.
func (x *exchange) authRequest(r *http.Request) *http.Request {
	h := r.Header.Clone()
	dropHops(h)
	maps.DeleteFunc(h, func(name string, _ []string) bool {
		return isForwarding(name) || slices.Contains(aboutContent, name)
	})
	if login := r.Header["Proxy-Authorization"]; login != nil { // Authelia takes it, and leaves Authorization to the service
		h["Proxy-Authorization"] = login
	}
	x.caller.name(r.Host, h)
	for name, value := range map[string]string{
		"X-Forwarded-Method": r.Method, "X-Forwarded-Uri": x.target(r),
		// The same for services that are set up for nginx.
		"X-Original-Method": r.Method, "X-Original-Url": x.caller.scheme() + "://" + r.Host + x.target(r),
	} {
		setAlone(h, name, []string{value})
	}
	path, query, _ := strings.Cut(x.route.ForwardAuth.Path, "?")
	return &http.Request{Method: http.MethodGet, Host: r.Host, Header: h, URL: &url.URL{Path: path, RawQuery: query}}
}

// apply sets the headers with these names that the authentication service has sent.
func (g grant) apply(to http.Header, names []string) {
	for _, name := range names {
		setAlone(to, name, http.Header(g).Values(name))
	}
}

// renew adds the cookies, such as a renewed session, to an answer. Those of the route's service come later, and prevail.
func (g grant) renew(answer http.Header) {
	if cookies := g["Set-Cookie"]; cookies != nil {
		answer["Set-Cookie"] = slices.Concat(cookies, answer["Set-Cookie"])
	}
}

// setAlone sets a header, and removes its other spellings.
func setAlone(h http.Header, name string, values []string) {
	maps.DeleteFunc(h, func(other string, _ []string) bool { return sameHeader(name, other) })
	if len(values) > 0 {
		h[http.CanonicalHeaderKey(name)] = values
	}
}

// isNavigation reports whether a person waits for a page. Programs and scripts can do nothing with a login form.
func isNavigation(r *http.Request) bool {
	return (r.Method == http.MethodGet || r.Method == http.MethodHead) &&
		cmp.Or(r.Header.Get("Sec-Fetch-Mode"), "navigate") == "navigate" &&
		strings.Contains(r.Header.Get("Accept"), "text/html")
}

// loginURL adds the page to return to, as the parameter that oauth2-proxy and Authelia read.
func loginURL(login, back string) string {
	u, err := url.Parse(login)
	if err != nil {
		return login // Validate lets none pass
	}
	u.RawQuery = strings.TrimPrefix(u.RawQuery+"&rd="+url.QueryEscape(back), "&")
	return u.String()
}
