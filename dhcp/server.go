package dhcp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"log/slog"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/prometheus/client_golang/prometheus"

	"nodenet/api"
	"nodenet/internal/base/backoff"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/base/supervise"
	"nodenet/internal/health"
	"nodenet/internal/state"
)

// Options configures a Server.
type Options struct {
	Leases *LeaseTable
	// Owns reports whether nodenet made the link with an index. No other link is
	// served: it may be the LAN of an office with a DHCP server.
	Owns     func(index int) (bool, error)
	Logger   *slog.Logger          // nil: silent
	Registry prometheus.Registerer // nil: metrics are not exported
	Part     *supervise.Part       // starts the server again after a panic; nil: none does
	Explain  func(error) error     // adds to the error of a socket who has its port; nil: nobody is named
	Record   func(api.Event)       // adds to the cluster's history; nil: there is none
}

const (
	// requestTimeout is less than the time after which clients repeat.
	requestTimeout = 3 * time.Second
)

// retries are the pauses before a missing bridge is looked for again.
var retries = backoff.Policy{First: 100 * time.Millisecond, Most: 2 * time.Second}

// Server answers DHCPv4 clients on the bridges of its scopes. Its methods are
// safe for concurrent use; Run runs once.
type Server struct {
	opt     Options
	metrics metrics
	seed    maphash.Seed
	queues  queues

	// enter runs f in the network namespace that is served. Sockets keep the
	// namespace that they were opened in; tests open them elsewhere.
	enter func(f func())

	loop    *reconcile.Loop[[]Scope]
	current atomic.Pointer[[]*Scope]   // scopes in use, for relayed requests
	view    atomic.Pointer[state.View] // for the other servers of a LAN; nil: there are none
	turns   turns
	relayed relayed
	hints   hints

	rescoped chan struct{} // wakes watchDNS

	mu        sync.Mutex
	listeners map[string]*listener // by device
	invalid   error                // scopes that cannot be served
	retry     time.Duration        // since a bridge is missing
}

// request is a message on its way from a listener to serve.
type request struct {
	from     *listener
	sock     replier
	src, dst netip.Addr
	mac      net.HardwareAddr
	payload  []byte
	arrived  time.Time
}

// New returns a Server without scopes.
func New(o Options) *Server {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	s := &Server{opt: o, metrics: newMetrics(o.Registry), seed: maphash.MakeSeed(), enter: func(f func()) { f() },
		listeners: make(map[string]*listener), rescoped: make(chan struct{}, 1)}
	s.current.Store(&[]*Scope{})
	s.loop = reconcile.New(reconcile.Options[[]Scope]{
		Name: "DHCP", Logger: o.Logger, Part: o.Part, Apply: s.pass, Reset: s.close,
		Same: func(was, now []Scope) bool { return reflect.DeepEqual(was, now) },
	})
	return s
}

// Set replaces the desired scopes. It never blocks; they must not be changed
// afterwards.
func (s *Server) Set(rev uint64, scopes []Scope) { s.loop.Set(rev, scopes) }

// SetView tells the server which nodes share its LANs. It never blocks.
func (s *Server) SetView(v *state.View) { s.view.Store(v) }

// Relinked makes the server check soon whether its devices are still the
// node's own. It never blocks.
func (s *Server) Relinked() { s.loop.Wake() }

// Run serves, and removes expired leases, until ctx is cancelled. It then returns nil.
func (s *Server) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer s.queues.stop()
	defer cancel()
	s.queues.start(func(r request) { s.work(ctx, r) })
	wg.Go(func() { s.sweep(ctx) })
	wg.Go(func() { s.watchForeign(ctx) })
	wg.Go(func() { s.resolve(ctx) })
	wg.Go(func() { s.watchDNS(ctx) })
	defer s.close()
	return s.loop.Run(ctx)
}

func (s *Server) sweep(ctx context.Context) {
	for reconcile.Sleep(ctx, reconcile.Resync) {
		s.opt.Part.Do(func() {
			if _, err := s.opt.Leases.Sweep(ctx); err != nil && ctx.Err() == nil {
				s.opt.Logger.Warn("expired dhcp leases not removed", "err", err)
			}
		})
	}
}

// close ends all listeners.
func (s *Server) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.listeners {
		l.close()
	}
	clear(s.listeners)
	s.relayed.close()
}

// pass makes the listeners those of the desired scopes, and compares each with
// its device. A scope that changes while its device stays keeps its socket.
func (s *Server) pass(_ context.Context, list []Scope, _ reconcile.Why) (again time.Duration, err error) {
	want := make(map[string]*Scope)
	var scopes []*Scope
	var errs []error
	for i := range list {
		sc := &list[i]
		s.metrics.leases.WithLabelValues(sc.Network).Set(float64(s.opt.Leases.Count(sc.Network)))
		if len(sc.Relays) > 0 {
			continue
		}
		if other, ok := want[sc.Device]; ok {
			errs = append(errs, fmt.Errorf("network %s: device %s already serves network %s", sc.Network,
				sc.Device, other.Network))
			continue
		}
		want[sc.Device] = sc
		scopes = append(scopes, sc)
	}
	s.current.Store(&scopes)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.invalid = errors.Join(errs...)
	for dev, l := range s.listeners {
		if want[dev] == nil {
			l.close()
			delete(s.listeners, dev)
			s.opt.Logger.Info("dhcp stopped", "network", l.scope.Load().Network, "device", dev)
		}
	}
	s.hints.forgetUnless(list)
	missing := s.setRelayed(list)
	for dev, sc := range want {
		l := s.listeners[dev]
		if l == nil {
			l = &listener{server: s, device: dev}
			s.listeners[dev] = l
		}
		if was := l.scope.Swap(sc); was == nil || !slices.Equal(was.DNS, sc.DNS) {
			reconcile.Wake(s.rescoped)
		}
		l.look()
		missing = missing || l.sock == nil
	}
	if !missing {
		s.retry = 0
		return 0, nil
	}
	s.retry = retries.Next(s.retry)
	return s.retry, nil
}

// serve parses, handles and answers one request.
func (s *Server) serve(ctx context.Context, r request) {
	sc := r.from.scope.Load()
	m, err := dhcpv4.FromBytes(r.payload)
	if err != nil {
		s.drop(sc, dropMalformed)
		return
	}
	v := s.view.Load()
	if isProbe(v, m) {
		return
	}
	if len(sc.Relays) == 0 && r.dst != everybody && s.relayed.poolOf(m, r.src) != nil {
		return // the socket for relays has it too
	}
	s.metrics.requests.WithLabelValues(sc.Network, typeName(m.MessageType())).Inc()
	own := routedScope(sc, *s.current.Load(), m, r.src, r.dst)
	// A relay may name the subnet of a link that is not served.
	if sc = scopeFor(own, *s.current.Load(), m); sc == nil || sc != own && !s.listening(sc.Device) {
		s.drop(own, dropNoScope)
		return
	}
	foreign := func() []netip.Addr { return r.from.foreign.list(v, sc.Network) }
	if mayBeValid(sc, m, r.dst, foreign) || sc.Shared && toAll(m, sc, r.dst) && !s.turns.mine(v, sc, s.opt.Leases, m) {
		s.drop(sc, dropOther)
		return
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	out := handle(ctx, sc, s.opt.Leases, m, r.mac, r.src)
	s.logOutcome(ctx, r.from, sc, m, &out)
	if out.action == actWithdraw && !subnetOf(m).IsValid() {
		r.from.sighted(m)
	}
	for _, code := range out.omitted {
		s.hint(fmt.Sprintf("option %d of %s is too long for a machine", code, sc.Network),
			"shorten the options of network "+sc.Network+", or give each only to the class that needs it")
	}
	if out.reply == nil {
		if !slices.Contains([]action{actRelease, actDecline, actWithdraw}, out.action) {
			s.drop(sc, out.action)
		}
		return
	}
	if err := r.sock.reply(out.wire, sc.serverID(), out.to); err != nil {
		s.log(ctx, slog.LevelDebug, "dhcp reply not sent", sc, m, slog.Any("err", err))
		s.drop(sc, dropFault)
		return
	}
	s.metrics.replies.WithLabelValues(sc.Network, string(out.action)).Inc()
	s.metrics.seconds.WithLabelValues(sc.Network).Observe(time.Since(r.arrived).Seconds())
}

func (s *Server) listening(device string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.listeners[device]
	return l != nil && l.sock != nil
}

func (s *Server) drop(sc *Scope, why action) {
	s.metrics.dropped.WithLabelValues(sc.Network, string(why)).Inc()
}

// scopeFor finds the scope of a request: that of the link it came in on, or
// for a relayed one the scope of the subnet that the relay names. Nil: none.
func scopeFor(own *Scope, all []*Scope, m *dhcpv4.DHCPv4) *Scope {
	subnet := subnetOf(m)
	if !subnet.IsValid() || len(own.Relays) > 0 {
		return own
	}
	for _, sc := range append([]*Scope{own}, all...) {
		if sc.subnet(subnet).Prefix.IsValid() {
			return sc
		}
	}
	return nil
}

var (
	notServed       = health.Failure("dhcp-not-served")
	poolFull        = health.Failure("dhcp-pool-full")
	poolLow         = health.Warning("dhcp-pool-low")
	otherServer     = health.Failure("dhcp-other-server")
	addressUnusable = health.Failure("dhcp-address-unusable")
	leaseNotice     = health.Warning("dhcp-notice")
)

// Status lists the networks that are served, and the problems.
func (s *Server) Status() health.Report {
	st := s.loop.Status()
	s.mu.Lock()
	defer s.mu.Unlock()
	var details []string
	if s.invalid != nil {
		st.Add(notServed, "", strings.ReplaceAll(s.invalid.Error(), "\n", "; "),
			"correct the network in the Nodefile, then reload")
	}
	applied := st.Line().OK
	served := func(sc *Scope) {
		s.opt.Leases.addressProblems(sc, func(text, fix string) { st.Add(addressUnusable, sc.Network, text, fix) })
		text, fix, full := s.pool(sc.Network)
		if full {
			st.Add(poolFull, sc.Network, "network "+sc.Network+" has no free address", fix)
		} else if fix != "" {
			st.Add(poolLow, sc.Network, "network "+sc.Network+" has few free addresses", fix)
		}
		if notes := s.opt.Leases.notes(sc.Network); notes != "" {
			st.Add(leaseNotice, sc.Network, "network "+sc.Network+notes, "")
		}
		details = append(details, text)
	}
	open := 0
	for _, sc := range *s.current.Load() {
		l := s.listeners[sc.Device]
		if l == nil { // the pass is still running
			continue
		}
		name := "network " + sc.Network
		if l.sock != nil {
			open++
			served(sc)
		} else {
			details = append(details, sc.Network+": not served")
			fix := "the overlay creates the bridge: see its line"
			if errors.Is(l.err, errForeign) {
				fix = "write `bridge DEVICE` with a name that is free in the block of " + name +
					", or remove its `dhcp`"
			}
			st.Add(notServed, sc.Network, fmt.Sprintf("%s: %v", name, l.err), fix)
		}
		for _, a := range l.foreign.list(s.view.Load(), sc.Network) {
			st.Add(otherServer, sc.Network, foreignText(sc.Network, a),
				"turn off the DHCP server on "+a.String()+", or remove `dhcp` from "+name+"; "+l.foreign.clearsAfter(a))
		}
		if l.note != nil {
			st.Add(otherServer, sc.Network, fmt.Sprintf("%s: %v", name, l.note), "stop the other DHCP server on "+sc.Device)
		}
	}
	for _, l := range s.relayed.list() {
		if sc := l.scope.Load(); s.relayed.err == nil {
			served(sc)
		} else {
			details = append(details, sc.Network+": not served")
			st.Add(notServed, sc.Network, fmt.Sprintf("network %s: %v", sc.Network, s.relayed.err),
				"`advertise` must be an IPv4 address of this host on which no other DHCP server or relay listens")
		}
	}
	texts, fix := s.hints.list()
	st.AddEach(leaseNotice, texts, fix)
	if !applied || s.relayed.err != nil || open != len(s.listeners) {
		st.Applied, st.Starting = 0, true
	}
	st.Summary = cmp.Or(strings.Join(details, "; "), "no network has dhcp")
	return st
}
