// Package ingress takes web requests on every node and leads each to a backend of
// the service that its host name and path belong to.
//
//	socket ─► HTTP server ─► table: host, path ─► route ─► ready backend ─► answer
//	                           ▲                             │ no connection
//	                   Plan ───┘                             └─► another backend
//
// The backends are those of the Plan, not the service's address: a request can
// then be tried again on another one.
package ingress

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"nodenet/api"
	"nodenet/ingress/http1"
	"nodenet/internal/base/fdstore"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/base/supervise"
	"nodenet/internal/health"
	"nodenet/spec"
	"nodenet/spec/word"
)

// Settings are those of the node block. They may go to another process, see package ingress/process.
type Settings struct {
	HTTP      uint16         // port for requests without TLS; 0: none
	HTTPS     uint16         // port for requests with TLS; 0: none
	Balancers []netip.Prefix // in front, that name the client by the PROXY protocol
	// TrustedProxies name the client by X-Forwarded-For, and its scheme by X-Forwarded-Proto.
	TrustedProxies []netip.Prefix
}

// Options configure a Server. The zero value takes no requests.
type Options struct {
	Settings
	Certificates Certificates
	Logger       *slog.Logger
	Registry     prometheus.Registerer // nil: no metrics
	Part         *supervise.Part       // starts the loop again after a panic; nil: none does
	Keeper       *fdstore.Sockets      // holds the sockets over a restart; nil: they end with the process
	// Explain adds to the error of a socket who has its port. Nil: nobody is named.
	Explain func(error) error
	// Listen opens a port that the Keeper lacks. Nil: the function Listen.
	Listen func(port uint16) (net.Listener, error)
	WebUI  WebUI // nil: its route responds 404
	// Refused is told the clients that a private route has refused. It may be nil.
	Refused func(netip.Addr)
}

// WebUI serves the requests of the route from spec.FromWebUI. They come by HTTPS from a trusted client.
type WebUI func(w http.ResponseWriter, r *http.Request, client netip.Addr)

// Certificates are those of the routes; see package ingress/certs.
type Certificates interface {
	// Get returns the certificate for the host name of a route. If there is none, it is for
	// the address that the client connected to.
	Get(context.Context, *spec.IngressRoute, netip.Addr) (*tls.Certificate, error)
	// HTTPChallenge and TLSChallenge answer a public authority that checks a host name.
	HTTPChallenge(ctx context.Context, host, path string) (answer string, ok bool)
	TLSChallenge(ctx context.Context, host string) (*tls.Certificate, error)
}

// Server takes requests once there is a route. It is safe for concurrent use.
type Server struct {
	opt      Options
	log      *slog.Logger
	loop     *reconcile.Loop[*table]
	table    atomic.Pointer[table] // that requests see
	pool     http1.Pool
	grpc     *http.Transport
	resting  resting
	probes   prober
	failures failures
	logins   logins
	metrics  *metrics
	running  running
	work     work
	conns    *conns
	streams  *streams
	holds    holds
	granted  granted
	stopping chan struct{} // closed when no further table is applied

	rates       rates
	affinities  affinities
	compressors compressors

	mu       sync.Mutex
	problems map[uint16]string // ports that are not open, and why

	open    map[uint16]*listener // the loop's own
	closing sync.WaitGroup       // ports whose last requests run
}

// New returns a server that does nothing until Run.
func New(o Options) *Server {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Explain == nil {
		o.Explain = func(err error) error { return err }
	}
	s := &Server{opt: o, log: o.Logger, open: map[uint16]*listener{}, conns: newConns(o),
		metrics: newMetrics(o.Registry), stopping: make(chan struct{})}
	s.streams = newStreams(min(connLimit()/4, int(s.conns.memory/4/placeMemory)))
	s.pool.Dial, s.grpc = dial, newTransport()
	s.compressors = newCompressors(s.conns.memory)
	s.table.Store(tableOf(&Plan{}))
	s.loop = reconcile.New(reconcile.Options[*table]{
		Name: "ingress", Logger: s.log, Part: o.Part, Apply: s.apply,
		Same: func(was, now *table) bool { return was == now },
	})
	return s
}

// Set gives the server the plan of a revision. It never blocks.
func (s *Server) Set(rev uint64, p *Plan) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.loop.Desired()
	if t == nil || t.plan != p {
		t = tableOf(p)
	}
	s.loop.Set(rev, t)
}

// Wait returns once requests are routed by a revision, or with ctx's error. It does not wait for a port that another
// program has: see Status.
func (s *Server) Wait(ctx context.Context, rev uint64) error { return s.loop.Wait(ctx, rev) }

// apply makes a table the one that requests see, and listens while it has routes.
func (s *Server) apply(_ context.Context, t *table, _ reconcile.Why) (again time.Duration, _ error) {
	again = s.install(t)
	problems := map[uint16]string{}
	for _, port := range s.ports(t) {
		if s.open[port] != nil {
			continue
		}
		l, err := s.listen(port)
		if err != nil {
			problems[port] = fmt.Sprintf("port %d: %v", port, s.opt.Explain(err))
			again = min(cmp.Or(again, retryAfter), retryAfter)
			continue
		}
		s.open[port] = l
		s.log.Info("ingress port open", "port", port)
	}
	for port, l := range s.open {
		if !slices.Contains(s.ports(t), port) {
			delete(s.open, port)
			s.opt.Keeper.Drop(l.name)
			s.closing.Go(l.end)
			s.log.Info("ingress port closed", "port", port)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for port, p := range problems {
		if s.problems[port] != p {
			s.log.Error("the ingress accepts no requests", "err", p, "fix", fixPort)
		}
	}
	s.problems = problems
	if _, left := s.opt.Keeper.Expire(time.Now()); left > 0 && (again == 0 || left < again) {
		again = left
	}
	return again, nil
}

// install makes requests see the routes of a table, and those that are gone. It returns when the first of the latter
// expires; zero: there is none.
func (s *Server) install(planned *table) (expires time.Duration) {
	was := s.table.Load()
	planned.inheritOutcomes(was)
	planned.inheritOutliers(was)
	t, expires := planned.succeeding(was, time.Now())
	s.table.Store(t)
	s.granted.recheck(t)
	if was.outdated != nil {
		close(was.outdated)
	}
	s.metrics.forget(was, t)
	s.metrics.announce(t)
	return expires
}

// retryAfter is when a port that another program has is tried again.
const retryAfter = 5 * time.Second

const (
	fixPort    = "stop the other program and run `nodectl handover PORT`" + otherPorts
	otherPorts = ", or write `ingress off` or `ingress 8080 8443` in the node block of the Nodefile"
)

// closed returns why requests do not arrive at a port, and what to do; empty: they do.
func (s *Server) closed(port uint16) (problem, fix string) {
	s.mu.Lock()
	problem = s.problems[port]
	s.mu.Unlock()
	if problem != "" {
		return problem, fixPort
	}
	for _, t := range s.table.Load().plan.Taken {
		if t.First <= port && port <= t.Last {
			return fmt.Sprintf("port %d: %s", port, t.By), "give the service another address" + otherPorts
		}
	}
	return "", ""
}

// ports lists those that are to be open.
func (s *Server) ports(t *table) (ports []uint16) {
	for _, p := range []uint16{s.opt.HTTP, s.opt.HTTPS} {
		if p != 0 && t.plan.Listens() {
			ports = append(ports, p)
		}
	}
	return ports
}

// Run takes requests until ctx ends.
func (s *Server) Run(ctx context.Context) error {
	err := s.loop.Run(ctx)
	close(s.stopping)
	s.table.Load().stopProbes()
	s.probes.stop()
	for _, l := range s.open {
		s.closing.Go(l.end)
	}
	s.closing.Wait()
	return err
}

var portClosed = health.Failure("ingress-port")

// IsPortClosed reports whether a problem is that requests do not arrive at a port.
func IsPortClosed(p api.Problem) bool { return p.Code == portClosed.Name }

// Status reports whether the ports are open. It is false before there is anything
// to report.
func (s *Server) Status() (st health.Report, ok bool) {
	st = s.loop.Status()
	t := s.table.Load()
	ports := s.ports(t)
	for _, port := range ports {
		if problem, fix := s.closed(port); problem != "" {
			st.Add(portClosed, fmt.Sprint(port), problem, fix)
		}
	}
	if len(ports) == 0 {
		st.Summary = "off"
	} else {
		st.Summary = fmt.Sprintf("ports %s, %s", strings.Trim(fmt.Sprint(ports), "[]"), word.Count(t.size(), "route"))
	}
	s.conns.report(&st)
	s.holds.report(&st)
	t.plan.report(&st)
	st.Problems = append(st.Problems, t.failing()...)
	st.Problems = append(st.Problems, t.ejections()...)
	return st, t.plan.Listens() || st.Failed()
}
