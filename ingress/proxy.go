package ingress

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"

	"nodenet/ingress/http1"
	"nodenet/spec"
)

// ServeHTTP answers a request from a backend of its route.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	fields, size := weigh(r)
	if fields > mostFields {
		connOf(r).respondsEarly()
		refuseFields(w, r)
		return
	}
	if r.ProtoMajor == 2 {
		defer s.admit(w, r, size)()
		restoreExpect(r)
	}
	guard := guardStalls(w, r)
	defer guard.end(r)
	s.handle(guard, guard.guardBody(r))
}

// handle takes a request that is within the limits.
func (s *Server) handle(w http.ResponseWriter, r *http.Request) {
	defer s.running.begin().Add(-1)
	x := &exchange{Server: s, client: w, asked: r.Host, status: http.StatusOK, began: time.Now()}
	x.tried, x.caller = x.first[:0], callerOf(r, s.opt.TrustedProxies)
	if r.Method == http.MethodConnect { // a backend's answer would begin a tunnel
		http.Error(w, "no tunnels to other hosts", http.StatusMethodNotAllowed)
		return
	}
	if r.Method == http.MethodOptions && r.RequestURI == "*" { // asks about the server itself (RFC 9110 section 9.3.7)
		w.Header().Set("Server", "nodenet") // by which the daemon knows that its entry has the port
		w.WriteHeader(http.StatusOK)
		return
	}
	var ok bool
	// A backend could find the name or path of another route in these. An opaque URL is sent on as it is.
	if x.host, ok = hostOf(r.Host); !ok || r.URL.Opaque != "" || strings.Contains(r.URL.RawQuery, " ") {
		http.Error(w, "the host or the request's target is not valid", http.StatusBadRequest)
		return
	}
	t := s.table.Load()
	if t.plan.Drained && r.Header["Upgrade"] == nil {
		w.Header().Set("Connection", "close") // in HTTP/2, net/http sends GOAWAY for it
	}
	var refusal string
	if x.path, refusal = t.routedPath(x.host, r.URL.Path); refusal != "" {
		http.Error(w, refusal, http.StatusBadRequest)
		return
	}
	if strings.HasPrefix(x.path, "/.well-known/acme-challenge/") && s.opt.Certificates != nil {
		if answer, ok := s.opt.Certificates.HTTPChallenge(r.Context(), x.host, x.path); ok {
			io.WriteString(w, answer)
			return
		}
	}
	if x.route = t.find(x.host, x.path); x.route == nil && !x.findWebUI(t, r) {
		s.metrics.count("", http.StatusNotFound)
		http.Error(w, "no route for "+x.host+x.path, http.StatusNotFound)
		return
	}
	defer func() { x.note(r) }()
	if x.route.holds(x.began) {
		x.serveReplayable(t, w, r)
		return
	}
	x.serveRoute(t, w, r)
}

// serveRoute checks a request by the rules of its route, and forwards it. It changes the request's headers.
func (x *exchange) serveRoute(t *table, w http.ResponseWriter, r *http.Request) {
	if !x.caller.secure && x.redirects(x.route) {
		x.status = http.StatusPermanentRedirect
		http.Redirect(w, r, "https://"+x.secureHost(r.Host)+targetOf(r.URL, x.route.OddPaths), x.status)
		return
	}
	if x.preflighted(t, w, r) {
		return
	}
	w = x.withCORS(w, r)
	if x.refused(t, w, r) || x.redirected(w, r) {
		return
	}
	if x.route.Source == spec.FromWebUI {
		x.serveWebUI(w, r)
		return
	}
	if t.webUI != nil {
		dropLogin(r.Header)
	}
	if x.route.gone {
		x.fail(w, r, x.awaitRoute(r.Context()))
		return
	}
	if x.refusedRewrite(w, r) || x.denied(w, r) || x.refusedWebDAV(t, w, r) {
		return
	}
	if x.route.Sticky {
		if c, err := r.Cookie(stickyCookie); err == nil {
			x.sticky = c.Value
		}
	}
	if strings.Contains(strings.ToLower(strings.Join(r.Header["Upgrade"], ",")), "h2c") {
		delete(r.Header, "Upgrade") // further requests would pass unchecked
	}
	if x.route.Compress {
		x.compressors.serve(w, r, func(w http.ResponseWriter) { x.forward(w, r) })
		return
	}
	x.forward(w, r)
}

// redirects reports whether clients without TLS are sent to HTTPS. An address has a
// certificate that few trust, so that is done for routes without a host name only to protect passwords.
func (s *Server) redirects(r *route) bool {
	named := r.Host != "" || len(r.MatchHost) > 0 || len(r.RedirectRules) > 0
	return s.opt.HTTPS != 0 && (named || len(r.Users) > 0 || r.Authenticated()) && !r.AllowHTTP
}

// secureHost is where a client finds HTTPS that has asked for a host, perhaps with a port, without TLS.
func (s *Server) secureHost(asked string) string {
	host, port := cutPort(asked)
	if s.opt.HTTPS == 443 || port == "" && s.opt.HTTP != 80 { // a router or balancer leads the usual ports to ours
		return host
	}
	return host + ":" + strconv.Itoa(int(s.opt.HTTPS))
}

// exchange is a request on its way to a backend, or to several in turn.
type exchange struct {
	*Server
	caller     caller
	grant      grant // of forward_auth
	client     http.ResponseWriter
	in         *http.Request
	asked      string // host and port, as the client wrote them
	host, path string // by which it is routed
	stripped   string // the prefix that the route's rewrites remove
	route      *route
	sticky     string // the backend that the client had before
	tried      []netip.AddrPort
	first      [1]netip.AddrPort // memory for tried
	job        job               // at the last of them
	attempt    attempt           // the same, for the route's outliers
	working    bool              // work counts the job
	status     int
	reason     error // why the backend has failed
	unreached  error // why no backend accepted the connection, even if the client gave up later
	sent       int64 // of the answer's body, in bytes
	began      time.Time
	cancel     context.CancelCauseFunc // nil: the route has no timeout
	out        http.Request            // as the backend gets it
	url        url.URL                 // of out
	body       *upload                 // of out
	gate       *gate
	call       http1.Call
	wait       *waiting // nil: it has not been held, and cannot be replayed
}

// begin sends the request to one more backend.
func (x *exchange) begin(at netip.AddrPort, drawn bool) {
	x.end()
	x.attempt = x.route.outliers.begin(at, drawn)
	x.tried = append(x.tried, at)
	x.job = job{x.route.Service, at}
	x.work.add(x.job, 1)
	x.working = true
}

// end tells that the backend has finished, or that it has not begun.
func (x *exchange) end() {
	if x.working {
		x.work.add(x.job, -1)
		x.working = false
	}
}

// note counts a request that has ended, and logs it if its route says so.
func (x *exchange) note(r *http.Request) {
	x.release()
	if x.end(); x.cancel != nil {
		x.cancel(nil) // or the connection's context keeps it in memory
	}
	x.metrics.count(x.route.key, x.status)
	if !x.route.Log {
		return
	}
	backend := ""
	if x.job.at.IsValid() {
		backend = x.job.at.String()
	}
	log := x.log
	if x.reason != nil {
		log = log.With("err", fmt.Sprintf("%.300s", x.reason))
	}
	log.Info("request", "client", x.caller.logged(r), "method", r.Method, "host", r.Host, "uri", r.RequestURI,
		"proto", r.Proto, "status", x.status, "bytes", x.sent, "took", time.Since(x.began), "route", x.route.key,
		"backend", backend, "agent", r.UserAgent())
}

// rewrite changes the request that the backend gets.
func (x *exchange) rewrite(in, out *http.Request) {
	out.URL.Scheme = "http"
	x.route.dropReserved(out.Header)
	x.route.dropReserved(out.Trailer)
	x.caller.name(in.Host, out.Header)
	x.grant.apply(out.Header, x.route.AuthHeaders)
	if x.route.StripPrefix && x.route.Path != "/" {
		out.Header.Set("X-Forwarded-Prefix", x.route.Path)
	}
	if x.stripped != "" {
		out.Header.Add("X-Forwarded-Prefix", x.stripped)
	}
	out.RequestURI = x.route.toService(out.URL, x.path)
	for _, h := range x.route.RequestHeaders {
		if strings.EqualFold(h.Name, "Host") {
			out.Host = h.Value
		}
	}
	change(out.Header, x.route.RequestHeaders)
}

// answer changes the backend's answer.
func (x *exchange) answer(r *http.Response) {
	x.status = r.StatusCode
	x.countResponse(r.StatusCode)
	x.metrics.answered(x.route.key, time.Since(x.began))
	at := x.job.at
	for i, to := range r.Header["Location"] {
		origin := url.URL{Scheme: x.caller.scheme(), Host: x.asked}
		r.Header["Location"][i] = x.route.toClient(to, x.out.Host, at, origin, x.isOthers)
	}
	for i, cookie := range r.Header["Set-Cookie"] {
		r.Header["Set-Cookie"][i] = x.route.cookieToClient(cookie, x.isOthers)
	}
	if x.route.Sticky && x.sticky != stickyValue(at) {
		c := http.Cookie{Name: stickyCookie, Value: stickyValue(at), Path: x.route.Path, HttpOnly: true,
			SameSite: http.SameSiteLaxMode}
		r.Header.Add("Set-Cookie", c.String())
	}
	x.grant.renew(r.Header)
	change(r.Header, x.route.ResponseHeaders)
}

// isOthers reports whether another route names a path of the request's host. One for all paths does not.
func (x *exchange) isOthers(path string) bool {
	r := x.table.Load().find(x.host, path)
	return r != nil && r.key != x.route.key && r.Path != "/"
}

// stickyCookie names the backend that a browser had. Its value does not give away the
// address.
const stickyCookie = "nodenet_backend"

func stickyValue(at netip.AddrPort) string {
	sum := sha256.Sum256([]byte(at.String()))
	return hex.EncodeToString(sum[:8])
}
