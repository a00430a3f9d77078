// Package dns answers names: server blocks and directives as in a Corefile,
// on miekg/dns.
//
//	UDP, TCP sockets, each bound to one address   (udp.go, listen.go)
//	       │          └─ plain queries: packed answers (respond.go); over UDP,
//	       │             misses are relayed to an upstream  (relay.go)
//	       │ message checks, EDNS              (serve.go)
//	       ▼
//	table of the socket: longest zone match ─► server block   (block.go)
//	       │
//	       ▼ chain of directives, fixed order  (directives.go)
//	errors log acl … rewrite search cache … hosts cluster file loop forward
//
// Each directive has a package of its own. The server knows them by the
// interfaces of package plugin.
//
// One loop (control.go) owns everything that changes: it derives zones, opens and
// closes sockets and swaps server blocks. Queries only read atomic pointers and
// take no lock on the way to an answer from a zone.
package dns

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	wire "github.com/miekg/dns"
	"github.com/prometheus/client_golang/prometheus"

	"nodenet/config"
	"nodenet/dns/plugin"
	"nodenet/dns/plugin/blocklist"
	"nodenet/dns/plugin/limit"
	"nodenet/dns/precedence"
	"nodenet/internal/access"
	"nodenet/internal/base/fdstore"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/base/supervise"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Options configure a Server. Only Servers is required.
type Options struct {
	// Servers are the server blocks, as config.Parse returns them.
	Servers []config.Server
	// Resolver is the address that workloads query. Zero: Status does not check that it serves the cluster zone.
	Resolver netip.Addr
	// Logger receives transitions and, with `log`, queries. Nil: discarded.
	Logger *slog.Logger
	// Registry receives the metrics and is what the `prometheus` directive
	// exposes. Nil: a registry of the server's own.
	Registry *prometheus.Registry
	// ResolvConf is read wherever a directive names /etc/resolv.conf.
	// Empty: that very file. Other paths are used as they are written.
	ResolvConf string
	// DockerDNS returns the servers that Docker's configuration gives to containers. Nil: there is no Docker.
	DockerDNS func() []netip.AddrPort
	// DockerBridge reports whether an interface is one of Docker's bridges. DockerDNS requires it.
	DockerBridge func(link string) bool
	// StateDir is the node's state directory. Empty: nothing is saved.
	StateDir string
	// Load reads the server blocks again, for `reload`. Nil: `reload` does
	// nothing.
	Load func() ([]config.Server, error)
	// Ready reports whether the rest of the node is ready, for the `ready`
	// directive. Nil: always.
	Ready func() bool
	// Trust has the clients that are answered; see nearby. The server is its only user. Nil: everybody is.
	Trust *access.Tracker
	// Ingress reports whether this node's ingress has its ports, for the names of private routes. Nil: it has not.
	Ingress func() bool
	// ListenPacket and Listen open sockets; network is "udp" or "tcp" and the
	// address is never a wildcard unless `bind` says so. Nil: sockets with
	// IP_FREEBIND, so that an address need not exist yet, and for UDP one a
	// core.
	ListenPacket func(ctx context.Context, network, address string) (net.PacketConn, error)
	Listen       func(ctx context.Context, network, address string) (net.Listener, error)
	// Neighbors returns the addresses of MACs, for groups of clients. Nil: only those of leases are known.
	Neighbors func() (map[string][]netip.Addr, error)
	// Explain adds to the error of a socket who has its address. Nil: nobody is named.
	Explain func(error) error
	// Part starts the control loop again after a panic. Nil: none does.
	Part *supervise.Part
	// Keeper holds the sockets over a restart of the process. Nil: they end
	// with it.
	Keeper *fdstore.Sockets
	// Claim calls open, unless the address is kept for another program. Nil: none is.
	Claim func(at netip.AddrPort, open func() error) error
	// ClusterTime is the time by which pauses end. Nil: time.Now.
	ClusterTime func() time.Time
	// LatestTime is that of plugin.Env.
	LatestTime func() time.Time
}

// Server serves DNS. It is safe for concurrent use.
type Server struct {
	opt      Options
	log      *slog.Logger
	metrics  *metrics
	loop     *reconcile.Loop[desired]
	applied  atomic.Pointer[state.View]  // of which the zones are
	live     atomic.Pointer[live]        // what queries see
	clients  atomic.Pointer[clientIndex] // workloads by address, and their distance
	routes   atomic.Pointer[routeIndex]  // nil: there is no private route
	saved    atomic.Bool                 // answers come from saved state, see noteSaved
	running  atomic.Bool
	draining atomic.Bool // shutting down, in the lameduck period
	pool     *workers
	nearby   nearby         // clients that are answered
	limiter  *limit.Limiter // of sockets without `ratelimit`
	flushes  atomic.Uint64
	failures precedence.Failures
	files    plugin.Files // that server blocks read

	// servesDocker stays set when the setup is undone, because running containers keep this server.
	servesDocker atomic.Bool

	lists       *blocklist.Lists
	routerNames routerNames

	routePatience time.Duration // see the constant

	searched string                          // the zone that workloads search, until the next start
	reloaded atomic.Pointer[[]config.Server] // from Reload, until the loop takes them

	summary      atomic.Pointer[state.NodeDNS]
	resummarized chan struct{} // capacity 1

	// mu guards what Status shows beyond the atomic values.
	mu        sync.Mutex
	problems  map[problemKey]problem
	listening []netip.AddrPort
	taken     []string // remarks on addresses that are left to other programs
	rate      float64

	// Below belongs to the loop alone.
	served     map[string]opened                       // by wantedServer.name
	refused    map[string]bool                         // servers that could not be opened, by name
	foreign    atomic.Pointer[map[netip.AddrPort]bool] // their addresses, at which another DNS server may be an upstream
	retry      time.Duration                           // until the next try to open them
	lastLoad   time.Time
	sampled    time.Time
	sampledN   uint64
	background context.Context
	closing    sync.WaitGroup // sockets that end
	heard      bool           // another node, since New

	written    []config.Server    // as the Nodefile has them
	followed   []spec.DNSUpstream // of the cluster, in the live blocks
	rebinding  []config.Directive // see rebindOptions
	summarized []netip.Addr       // for which summary was made

	began time.Time // of Run
}

// problem is an error that lasts, with what to do about it.
type problem struct {
	err, fix string
	notice   bool         // see plugin.Notice
	code     *health.Code // see plugin.Problem; may be nil
}

// problemKey is what a problem is about.
type problemKey struct {
	block *block // nil: the server as a whole
	what  string // e.g. "listen 10.96.0.10:53"
}

// live is the immutable set of server blocks with a table for each socket.
type live struct {
	blocks []*block
	tables map[site]*table
	main   *table // of Query: every block on the main port
}

// New checks the server blocks as Validate does and returns a server that
// does nothing until Run.
func New(o Options) (*Server, error) {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Registry == nil {
		o.Registry = prometheus.NewRegistry()
	}
	if o.Listen == nil {
		o.Listen = listenConfig(false).Listen
	}
	if o.Explain == nil {
		o.Explain = func(err error) error { return err }
	}
	s := &Server{
		opt:      o,
		log:      o.Logger,
		searched: ClusterZone(o.Servers),
		problems: make(map[problemKey]problem),
		served:   make(map[string]opened),
		pool:     newWorkers(maxWorkers),
		limiter:  limit.New(limit.DefaultRate, limit.DefaultBurst),
	}
	s.routePatience = routePatience
	blocks, _, err := parseServers(o.Servers)
	if err != nil {
		return nil, err
	}
	s.lists = blocklist.New(blocklist.Options{
		StateDir: o.StateDir, Logger: s.log, Lookup: s.lookupHost, Neighbors: o.Neighbors, Panicked: s.panicked,
		RouterName: s.RouterName, Discover: s.discover, Inside: s.isInside, ClusterTime: o.ClusterTime,
	})
	s.metrics = newMetrics(s.opt.Registry)
	for _, b := range blocks {
		b.attach(s)
	}
	s.publish(blocks, nil)
	s.written, s.resummarized = o.Servers, make(chan struct{}, 1)
	s.summarize(blocks, nil)
	s.loop = reconcile.New(reconcile.Options[desired]{
		Name: "dns", Logger: s.log, Part: o.Part, Apply: s.pass, Reset: func() { s.applied.Store(nil) }, Tick: tick,
	})
	s.loop.Set(0, desired{}) // health, ready and metrics are served without data
	return s, nil
}

// Set gives the server new data, and the addresses that the blocks without `bind`
// listen on. The first of each family is the name server's own address in the
// cluster zone. An address need not exist on the host yet. Set never blocks.
func (s *Server) Set(v *state.View, addrs []netip.Addr) {
	var clean []netip.Addr
	for _, a := range addrs {
		a = a.Unmap()
		if a.IsValid() && !slices.Contains(clean, a) {
			clean = append(clean, a)
		}
	}
	s.loop.Set(v.Rev, desired{v, clean})
}

// Reload replaces the server blocks, whether or not one has the directive `reload`. It never blocks.
func (s *Server) Reload(servers []config.Server) {
	s.reloaded.Store(&servers)
	s.loop.Wake()
}

// Wait returns once answers follow from a revision, or with ctx's error.
func (s *Server) Wait(ctx context.Context, rev uint64) error { return s.loop.Wait(ctx, rev) }

// View returns the one that answers follow from; nil: there is none yet.
func (s *Server) View() *state.View { return s.applied.Load() }

// Changed returns a channel that is closed when answers may be others than now.
func (s *Server) Changed() <-chan struct{} { return s.loop.Passed() }

// ErrNotRunning is returned by Query when Run is not running.
var ErrNotRunning = errors.New("dns server is not running")

// Query answers a message as if it had come from the given client over UDP
// or TCP to the main port: 53, or the lowest that a block serves. With a trace, it
// records the way of the question through the directives. That costs as much as
// building the zone: it is for people, not for programs.
func (s *Server) Query(ctx context.Context, m *wire.Msg, from netip.AddrPort, tcp bool, trace *Trace) (
	*wire.Msg, error,
) {
	if !s.running.Load() {
		return nil, ErrNotRunning
	}
	proto := "udp"
	if tcp {
		proto = "tcp"
	}
	b := s.answer(ctx, s.live.Load().main, m, from, proto, trace)
	if b == nil {
		return nil, errors.New("answer query: a directive drops it, or the answer could not be packed")
	}
	r := new(wire.Msg)
	if err := r.Unpack(b); err != nil {
		return nil, fmt.Errorf("unpack own answer: %w", err)
	}
	return r, nil
}

// For callers that import no plugin.
type (
	Trace  = plugin.Trace
	Step   = plugin.Step
	Source = plugin.Source
)

// note sets or, with a nil error, clears a problem; it logs transitions.
func (s *Server) note(what string, err error, fix string) { s.noteOf(nil, what, err, fix) }

// noteOf is note for a problem that ends with a server block.
func (s *Server) noteOf(b *block, what string, err error, fix string) {
	key := problemKey{b, what}
	_, notice := err.(plugin.Notice)
	coded, _ := err.(plugin.Problem)
	s.mu.Lock()
	old, had := s.problems[key]
	if err == nil {
		delete(s.problems, key)
	} else if b == nil || !b.ended {
		s.problems[key] = problem{err: what + ": " + err.Error(), fix: fix, notice: notice, code: coded.Code}
	}
	now := s.problems[key]
	s.mu.Unlock()
	switch {
	case notice && old.err != now.err:
		s.log.Warn("dns notice", "what", what, "notice", err)
	case err != nil && old.err != now.err:
		s.log.Error("dns problem", "what", what, "err", err, "fix", fix)
	case err == nil && had:
		s.log.Info("dns problem gone", "what", what)
	}
}

// end stops a block that is no longer served and drops its problems.
func (s *Server) end(b *block) {
	b.stop()
	s.mu.Lock()
	defer s.mu.Unlock()
	b.ended = true
	maps.DeleteFunc(s.problems, func(c problemKey, _ problem) bool { return c.block == b })
}

// plugins returns those of all blocks in service.
func (s *Server) plugins() (all []plugin.Named) {
	if l := s.live.Load(); l != nil {
		for _, b := range l.blocks {
			all = append(all, b.plugins...)
		}
	}
	return all
}

// env returns the surroundings for the plugins of a block.
func (s *Server) env(b *block) plugin.Env {
	var docker plugin.Docker
	if s.opt.DockerDNS != nil {
		docker = hostDocker{s}
	}
	return plugin.Env{
		Logger: s.log, Registry: s.opt.Registry, Block: b.name, Zones: b.zones,
		ResolvConf: s.opt.ResolvConf, Plugins: b.plugins, Files: &s.files, Running: s.plugins, StateDir: s.opt.StateDir,
		Note:    b.note,
		IsOwn:   func(addr netip.AddrPort, zone string) bool { return s.isOwn(b, addr, zone) },
		Clients: s.clientsNow, Panicked: s.panicked, Docker: docker, LatestTime: s.opt.LatestTime, IsNode: s.isNode,
		Decide: func(ctx context.Context, zone string, q precedence.Query) precedence.Decision {
			if !strings.EqualFold(strings.TrimSuffix(zone, "."), s.searched) {
				return precedence.Decision{}
			}
			return s.Decide(ctx, q)
		},
	}.Filled()
}
