package ingress

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"nodenet/ingress/http1"
)

// ServeHTTP answers a request from a backend of its route.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	fields, size := weigh(r)
	if fields > mostFields {
		refuseFields(w, r)
		return
	}
	if r.ProtoMajor == 2 {
		defer s.admit(w, r, size)()
	}
	guard := guardStalls(w, r)
	defer guard.end()
	s.handle(guard, guard.guardBody(r))
}

// handle takes a request that is within the limits.
func (s *Server) handle(w http.ResponseWriter, r *http.Request) {
	defer s.running.begin().Add(-1)
	x := &exchange{Server: s, client: w, asked: r.Host, status: http.StatusOK, began: time.Now()}
	x.tried = x.first[:0]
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
	if x.path, ok = cleanPath(r.URL.Path); !ok {
		http.Error(w, "the path has . or .. in it", http.StatusBadRequest)
		return
	}
	if strings.HasPrefix(x.path, "/.well-known/acme-challenge/") && s.opt.Certificates != nil {
		if answer, ok := s.opt.Certificates.HTTPChallenge(r.Context(), x.host, x.path); ok {
			io.WriteString(w, answer)
			return
		}
	}
	t := s.table.Load()
	if x.route = t.find(x.host, x.path); x.route == nil {
		s.metrics.count("", http.StatusNotFound)
		http.Error(w, "no route for "+x.host+x.path, http.StatusNotFound)
		return
	}
	defer func() { x.note(r) }()
	if r.TLS == nil && s.redirects(x.route) {
		x.status = http.StatusPermanentRedirect
		http.Redirect(w, r, "https://"+s.secureHost(r.Host)+r.URL.RequestURI(), x.status)
		return
	}
	if x.refused(t, w, r) {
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
	if isSmall(r) {
		x.forward(w, r)
	} else {
		x.proxy(w, r)
	}
}

// proxy takes a request to a backend, and the answer to the client.
func (x *exchange) proxy(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Upgrade") != "" {
		w = upgrader{w, r}
	}
	(&httputil.ReverseProxy{
		Rewrite: x.rewrite, Transport: x, ModifyResponse: x.answer, ErrorHandler: x.fail, BufferPool: buffers{},
		ErrorLog: discard,
	}).ServeHTTP(w, r)
}

// redirects reports whether clients without TLS are sent to HTTPS. An address has a
// certificate that few trust, so that is done for routes without a host name only to protect passwords.
func (s *Server) redirects(r *route) bool {
	return s.opt.HTTPS != 0 && (r.Host != "" || len(r.Users) > 0) && !r.AllowHTTP
}

// secureHost is where a client finds HTTPS that has asked for a host, perhaps with a port, without TLS.
func (s *Server) secureHost(asked string) string {
	host, port := cutPort(asked)
	if s.opt.HTTPS == 443 || port == "" && s.opt.HTTP != 80 { // a router or balancer leads the usual ports to ours
		return host
	}
	return host + ":" + strconv.Itoa(int(s.opt.HTTPS))
}

// exchange is a request on its way to a backend. It is the transport of its
// own reverse proxy, since a request may go to several backends in turn.
type exchange struct {
	*Server
	origin     origin
	memory     http1.Answer
	client     http.ResponseWriter
	asked      string // host and port, as the client wrote them
	host, path string // by which it is routed
	route      *route
	sticky     string // the backend that the client had before
	tried      []netip.AddrPort
	first      [1]netip.AddrPort // memory for tried
	job        job               // at the last of them
	status     int
	sent       int64 // of the answer's body, in bytes; counted for the log alone
	began      time.Time
	cancel     context.CancelCauseFunc // nil: the route has no timeout
	small      bool                    // see isSmall
	out        http.Request            // a small request as its backend gets it
	url        url.URL                 // of out
}

// begin sends the request to one more backend.
func (x *exchange) begin(at netip.AddrPort) {
	x.end()
	x.tried = append(x.tried, at)
	x.job = job{x.route.Service, at}
	x.work.add(x.job, 1)
}

// end tells that the backend has finished, or that it has not begun.
func (x *exchange) end() {
	if len(x.tried) > 0 {
		x.work.add(x.job, -1)
	}
}

// note counts a request that has ended, and logs it if its route says so.
func (x *exchange) note(r *http.Request) {
	if x.end(); x.cancel != nil {
		x.cancel(nil) // or the connection's context keeps it in memory
	}
	x.metrics.count(x.route.key, x.status)
	if !x.route.Log {
		return
	}
	backend := ""
	if len(x.tried) > 0 {
		backend = x.tried[len(x.tried)-1].String()
	}
	x.log.Info("request", "client", r.RemoteAddr, "method", r.Method, "host", r.Host, "uri", r.RequestURI,
		"proto", r.Proto, "status", x.status, "bytes", x.sent, "took", time.Since(x.began), "route", x.route.key,
		"backend", backend, "agent", r.UserAgent())
}

// counted is the body of an answer.
type counted struct {
	io.ReadCloser
	n *int64
}

func (c *counted) Read(b []byte) (int, error) {
	n, err := c.ReadCloser.Read(b)
	*c.n += int64(n)
	return n, err
}

// rewrite makes the request that the backend gets.
func (x *exchange) rewrite(p *httputil.ProxyRequest) {
	p.Out.URL.Scheme, p.Out.URL.RawQuery = "http", p.In.URL.RawQuery
	for name := range p.Out.Header {
		if isForwarding(name) {
			delete(p.Out.Header, name)
		}
	}
	x.origin.name(p.In, p.Out.Header)
	if x.route.StripPrefix && x.route.Path != "/" {
		p.Out.Header.Set("X-Forwarded-Prefix", x.route.Path)
	}
	x.route.toService(p.Out.URL, x.path)
	for _, h := range x.route.RequestHeaders {
		if strings.EqualFold(h.Name, "Host") {
			p.Out.Host = h.Value
		}
	}
	change(p.Out.Header, x.route.RequestHeaders)
}

// answer changes the backend's answer.
func (x *exchange) answer(r *http.Response) error {
	x.status = r.StatusCode
	x.metrics.answered(x.route.key, time.Since(x.began))
	if x.route.Log && r.StatusCode != http.StatusSwitchingProtocols { // that body is written to, too
		r.Body = &counted{r.Body, &x.sent}
	}
	at := x.tried[len(x.tried)-1]
	if to := r.Header.Get("Location"); to != "" {
		r.Header.Set("Location", x.route.toClient(to, r.Request.Host, at, url.URL{Scheme: x.origin.proto[0], Host: x.asked}))
	}
	if x.route.Sticky && x.sticky != stickyValue(at) {
		c := http.Cookie{Name: stickyCookie, Value: stickyValue(at), Path: x.route.Path, HttpOnly: true,
			SameSite: http.SameSiteLaxMode}
		r.Header.Add("Set-Cookie", c.String())
	}
	change(r.Header, x.route.ResponseHeaders)
	x.client.Header()["Content-Type"] = nil // net/http would guess one, and could turn an upload into a web page
	return nil
}

var (
	errNoBackend = errors.New("no ready backend")
	errSlow      = errors.New("no answer in time")
)

// stickyCookie names the backend that a browser had. Its value does not give away the
// address.
const stickyCookie = "nodenet_backend"

func stickyValue(at netip.AddrPort) string {
	sum := sha256.Sum256([]byte(at.String()))
	return hex.EncodeToString(sum[:8])
}

// fail answers for a backend that did not.
func (x *exchange) fail(w http.ResponseWriter, r *http.Request, err error) {
	x.status = http.StatusBadGateway
	var big *http.MaxBytesError
	switch {
	case errors.As(err, &big):
		if x.status = http.StatusRequestEntityTooLarge; r.ProtoMajor == 1 {
			w.Header().Set("Connection", "close") // or net/http waits for the rest of the body
		}
	case errors.Is(err, errSlow):
		x.status = http.StatusGatewayTimeout
	case r.Context().Err() != nil:
		x.status = statusClientGone
	case errors.Is(err, errBody):
		x.status = http.StatusBadRequest
	case errors.Is(err, errNoBackend):
		x.status = http.StatusServiceUnavailable
	}
	x.log.Debug("request failed", "route", x.route.key, "tried", len(x.tried), "err", err)
	http.Error(w, http.StatusText(x.status)+": see `nodectl ingress ls`", x.status)
}

// statusClientGone is what nginx logs for a client that did not wait.
const statusClientGone = 499

// RoundTrip sends a request to a backend, and to another one if that cannot do harm.
func (x *exchange) RoundTrip(r *http.Request) (*http.Response, error) {
	var body *upload
	if r.Body != nil {
		body = &upload{ReadCloser: r.Body}
	}
	if limit := time.Duration(x.route.Timeout); limit > 0 {
		ctx, cancel := context.WithCancelCause(r.Context())
		timer := time.AfterFunc(limit, func() { cancel(errSlow) })
		defer timer.Stop()
		body.pauses(timer, limit)
		defer body.pauses(nil, 0)
		r, x.cancel = r.WithContext(ctx), cancel
	}
	failure := errNoBackend
	for {
		at, ok := x.route.pick(x.sticky, x.tried, x.resting.has)
		if !ok {
			return nil, failure
		}
		x.begin(at)
		answer, err := x.send(at, r, body)
		if err == nil {
			return answer, nil
		}
		dialed, slow := isDial(err), context.Cause(r.Context()) == errSlow
		if dialed && (slow || r.Context().Err() == nil) {
			x.resting.add(at, time.Now())
		}
		if slow {
			return nil, errSlow
		}
		if r.Context().Err() != nil || body.begun() || !dialed && !(isIdempotent(r.Method) && body == nil) {
			return nil, cmp.Or(body.fault(), err)
		}
		failure = err
		// The view may have changed: backends come and go.
		if now := x.table.Load().find(x.host, x.path); now != nil && now.Key() == x.route.key {
			x.route = now
		}
	}
}

// send tries a request at one backend.
func (x *exchange) send(at netip.AddrPort, r *http.Request, body *upload) (*http.Response, error) {
	if !x.small || r.Host == "" {
		r.URL.Host = at.String()
	}
	if x.small {
		return x.direct.Send(at, r, x.client, &x.memory)
	}
	try, to := *r, *r.URL // the transport may still read them after it has failed
	try.URL = &to
	if body != nil {
		try.Body = body
	}
	if isGRPC(r) {
		return x.grpc.RoundTrip(&try)
	}
	return x.plain.RoundTrip(&try)
}

// isGRPC is false for application/grpc-web, which browsers send and backends take in HTTP/1.1.
func isGRPC(r *http.Request) bool {
	rest, ok := strings.CutPrefix(r.Header.Get("Content-Type"), "application/grpc")
	return r.ProtoMajor == 2 && ok && (rest == "" || rest[0] == '+' || rest[0] == ';')
}

// isDial reports whether nothing was sent, because there was no connection.
func isDial(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}

// isIdempotent reports whether a request may be sent twice (RFC 9110 section 9.2.2).
func isIdempotent(method string) bool {
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace, http.MethodPut, http.MethodDelete:
		return true
	}
	return false
}

// resting are the addresses to which there was no connection a moment ago. The zero
// value is ready for use.
type resting struct {
	mu    sync.RWMutex
	until map[netip.AddrPort]time.Time
}

// restFor is how long other backends are preferred.
const restFor = 3 * time.Second

func (r *resting) add(a netip.AddrPort, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.until == nil {
		r.until = map[netip.AddrPort]time.Time{}
	}
	for a, t := range r.until {
		if now.After(t) {
			delete(r.until, a)
		}
	}
	r.until[a] = now.Add(restFor)
}

func (r *resting) has(a netip.AddrPort) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return len(r.until) > 0 && time.Now().Before(r.until[a])
}

// newTransport returns the connections to backends. gRPC is spoken in HTTP/2 without TLS.
func newTransport(grpc bool) *http.Transport {
	t := &http.Transport{
		DialContext: dial, MaxIdleConnsPerHost: http1.MostIdle, IdleConnTimeout: time.Minute, DisableCompression: true,
		Protocols: new(http.Protocols), HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: streamWindow},
	}
	t.Protocols.SetHTTP1(!grpc)
	t.Protocols.SetUnencryptedHTTP2(grpc)
	return t
}

// buffers are those that answers pass through.
type buffers struct{}

var bufferPool = sync.Pool{New: func() any { return new([32 << 10]byte) }}

func (buffers) Get() []byte  { return bufferPool.Get().(*[32 << 10]byte)[:] }
func (buffers) Put(b []byte) { bufferPool.Put((*[32 << 10]byte)(b)) }
