package ingress

import (
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"nodenet/spec"
)

// cors has a route's settings for cross-origin requests. The headers are those of Traefik 3.7.1: the ingress states
// what is allowed, and the browser enforces it.
type cors struct {
	*spec.CORS
	regexps []*regexp.Regexp
}

// newCORS returns nil for a route without such settings.
func newCORS(settings *spec.CORS) *cors {
	if !settings.Enabled() {
		return nil
	}
	c := &cors{CORS: settings}
	for _, expr := range settings.OriginRegexps {
		if re, err := regexp.Compile(expr); err == nil { // Validate lets no other pass
			c.regexps = append(c.regexps, re)
		}
	}
	return c
}

// allow sets the headers that all responses share. It never turns * into the request's origin, so browsers send no
// credentials for an origin that the route does not name.
func (c *cors) allow(h http.Header, origin string) {
	i := slices.IndexFunc(c.Origins, func(o string) bool { return o == "*" || o == origin })
	switch {
	case i >= 0:
		h.Set("Access-Control-Allow-Origin", c.Origins[i])
	case origin != "" && slices.ContainsFunc(c.regexps, func(re *regexp.Regexp) bool { return re.MatchString(origin) }):
		h.Set("Access-Control-Allow-Origin", origin)
	}
	if c.Credentials {
		h.Set("Access-Control-Allow-Credentials", "true")
	}
}

func setList(h http.Header, name string, items []string) {
	if len(items) > 0 {
		h.Set(name, strings.Join(items, ","))
	}
}

func isPreflight(r *http.Request) bool {
	return r.Method == http.MethodOptions && r.Header.Get("Origin") != "" &&
		r.Header.Get("Access-Control-Request-Method") != ""
}

// preflighted responds to a preflight request, and reports whether it did. Browsers send those without credentials,
// so by default only the client's address is checked. No backend gets them.
func (x *exchange) preflighted(t *table, w http.ResponseWriter, r *http.Request) bool {
	c := x.route.cors
	if c == nil || !isPreflight(r) || x.route.gone && c.AfterLogin {
		return false
	}
	if !x.admitted() || x.relaysOutsider(r) || t.evaded(x.route, x.host, x.path) != nil {
		return false // it is refused like any request
	}
	if c.AfterLogin && (x.refused(t, w, r) || x.denied(w, r)) {
		return true
	}
	h := w.Header()
	c.allow(h, r.Header.Get("Origin"))
	setList(h, "Access-Control-Allow-Methods", c.Methods)
	setList(h, "Access-Control-Allow-Headers", c.Headers)
	h.Set("Access-Control-Max-Age", strconv.Itoa(int(time.Duration(c.MaxAge).Seconds())))
	h.Set("Content-Length", "0")
	w.WriteHeader(http.StatusOK)
	return true
}

// withCORS returns a writer that adds the route's CORS headers. Errors and the login's refusals get them too, or a page
// could not tell them from a network failure. Clients whose address is refused learn nothing about the route.
func (x *exchange) withCORS(w http.ResponseWriter, r *http.Request) http.ResponseWriter {
	if x.route.cors == nil || !x.admitted() {
		return w
	}
	return &corsWriter{ResponseWriter: w, x: x, cors: x.route.cors, origin: r.Header.Get("Origin")}
}

// corsWriter needs a call of WriteHeader before the body, which all responses of a route have.
type corsWriter struct {
	http.ResponseWriter
	x      *exchange
	cors   *cors
	origin string
}

// WriteHeader implements http.ResponseWriter.
func (w *corsWriter) WriteHeader(status int) {
	passedLogin := w.x.in != nil || w.x.route.Redirect != "" && status/100 == 3
	if status >= http.StatusOK && (passedLogin || !w.cors.AfterLogin) {
		h := w.Header()
		w.cors.allow(h, w.origin)
		setList(h, "Access-Control-Expose-Headers", w.cors.Expose)
		if w.cors.Vary && !httpguts.HeaderValuesContainsToken(h["Vary"], "Origin") {
			h["Vary"] = append(slices.Clip(h["Vary"]), "Origin")
		}
	}
	w.ResponseWriter.WriteHeader(status)
}

// Unwrap is for http.ResponseController.
func (w *corsWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
