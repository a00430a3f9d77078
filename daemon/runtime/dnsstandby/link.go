package dnsstandby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"nodenet/api"
	"nodenet/daemon/runtime/docker/dnsproxy"
	"nodenet/internal/base/backoff"
	"nodenet/internal/base/fdstore"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/health"
	"nodenet/internal/state"
)

// Options of a Link.
type Options struct {
	Socket    string        // at which the standby listens
	Manager   fdstore.Store // of the service manager; nil: there is none
	Resolvers []netip.Addr  // the addresses that workloads query

	// View returns the one that the DNS server answers from; nil: it has none yet.
	View func() *state.View
	// Applied returns a channel that is closed when that may have changed.
	Applied func() <-chan struct{}
	// Settings describes the node in a view.
	Settings func(*state.View) Settings
	// Wanted reports whether a node has clients for a standby.
	Wanted func(*state.View) bool
	// Start starts the standby's process.
	Start func(context.Context) error
	// Changed is called when the result of Link.Covers has, and must not block.
	Changed func()
}

// Link is the daemon's side. It is safe for concurrent use.
type Link struct {
	Options
	store   store
	wake    chan struct{}
	newest  atomic.Uint64 // revision
	failure atomic.Pointer[error]
	covers  atomic.Bool

	mu       sync.Mutex
	conn     *conn // nil: no standby is connected
	outdated bool
	ended    bool
	former   *Settings // that the standby had when it was connected; may be nil
	// The standby has these.
	view     *state.View
	settings Settings
	settled  time.Time // when they were derived
}

// Open takes the sockets of a standby that runs. It comes before any use of Store.
func Open(o Options) *Link {
	l := &Link{Options: o, wake: make(chan struct{}, 1)}
	l.store = store{manager: o.Manager, resolvers: o.Resolvers, changed: l.Wake, held: descriptors{},
		left: map[string]bool{}, unsent: map[string]bool{}}
	if returned, err := l.connect(); err == nil { // otherwise Run starts one, or reports why it cannot
		l.store.inherit(returned)
		l.covers.Store(len(o.Resolvers) > 0)
	}
	return l
}

// FormerFacts returns those of the sandboxes that the previous daemon has left with the standby. It is for the time
// before Run.
func (l *Link) FormerFacts() map[string]*dnsproxy.Facts {
	facts := map[string]*dnsproxy.Facts{}
	for id, sandbox := range cmp.Or(l.former, new(Settings)).Sandboxes {
		facts[id] = sandbox.Facts
	}
	return facts
}

// Store keeps sockets for the standby and the next daemon.
func (l *Link) Store() fdstore.Store { return &l.store }

// Covers reports whether the standby would answer all workloads at the resolver's address. Otherwise the kernel sends
// their queries to other nodes in an outage.
func (l *Link) Covers() bool { return l.covers.Load() }

func (l *Link) noteCoverage() {
	covers := l.conn != nil && len(l.Resolvers) > 0 && !l.settings.Partial
	if l.covers.Swap(covers) != covers {
		l.Changed()
	}
}

// Set says that the DNS server is about to apply a revision. It never blocks.
func (l *Link) Set(rev uint64) {
	l.newest.Store(rev)
	l.Wake()
}

// Wake says that the settings may have changed. It never blocks.
func (l *Link) Wake() { reconcile.Wake(l.wake) }

func dial(socket string) (*conn, error) {
	c, err := net.DialTimeout("unix", socket, ioTime)
	if err != nil {
		return nil, err
	}
	return newConn(c.(*net.UnixConn)), c.SetReadDeadline(time.Now().Add(ioTime))
}

// connect returns the descriptors that the standby has.
func (l *Link) connect() (descriptors, error) {
	c, err := dial(l.Socket)
	if err != nil {
		return nil, err
	}
	returned := descriptors{}
	for {
		m, d, err := c.receive()
		if err != nil {
			c.close()
			for name := range returned {
				returned.drop(name)
			}
			return nil, fmt.Errorf("read from %s: %w", l.Socket, err)
		}
		if m.Ready {
			l.conn = c
			l.outdated = m.Outdated
			l.former = m.Settings
			l.view = nil
			l.settings = Settings{}
			return returned, nil
		}
		returned.put(m.Descriptor, d)
	}
}

var starts = backoff.Policy{First: 100 * time.Millisecond, Most: 10 * time.Second}

// startTime also bounds how long Leave waits.
const startTime = 10 * time.Second

// spacing bounds the work for the standby while the cluster changes quickly.
const spacing = 20 * time.Millisecond

// Run starts the standby once the node has a workload, and keeps it current until ctx ends.
func (l *Link) Run(ctx context.Context) error {
	retry := starts.First
	for changed := true; ; {
		applied := l.Applied()
		v := l.View()
		connected, err := l.step(ctx, v, changed)
		var beat <-chan time.Time
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			if retry > time.Second { // a standby that has just ended is no fault
				l.failure.Store(&err)
			}
			backoff.Sleep(ctx, retry)
			retry = starts.Next(retry)
			continue
		case connected:
			beat = time.After(heartbeat)
		case cmp.Or(v, new(state.View)).Rev >= l.newest.Load():
			applied = nil // a node without workloads sleeps until Set
		}
		l.failure.Store(nil)
		retry = starts.First
		changed = true
		select {
		case <-beat:
			changed = false
			continue
		case <-applied:
		case <-l.wake:
		case <-ctx.Done():
		}
		if connected {
			backoff.Sleep(ctx, spacing)
		}
	}
}

func (l *Link) step(ctx context.Context, v *state.View, changed bool) (connected bool, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if v == nil || l.ended {
		return false, nil
	}
	defer l.noteCoverage()
	if l.conn != nil && l.outdated { // this daemon answers meanwhile
		l.disconnect()
		if err := quit(l.Socket); err != nil {
			return false, err
		}
	}
	if l.conn == nil {
		l.store.forget()
		if !l.Wanted(v) {
			return false, nil
		}
		if err := l.start(ctx); err != nil {
			return false, err
		}
	}
	if err := l.send(v, changed); err != nil {
		l.disconnect()
		return false, fmt.Errorf("write to %s: %w", l.Socket, err)
	}
	return true, nil
}

func (l *Link) start(ctx context.Context) error {
	returned, err := l.connect()
	if api.IsDown(err) {
		ctx, cancel := context.WithTimeout(ctx, startTime)
		defer cancel()
		if err := l.Start(ctx); err != nil {
			return err
		}
		returned, err = l.connect()
	}
	if err == nil {
		l.store.resend(returned)
	}
	return err
}

func (l *Link) disconnect() {
	if l.conn != nil {
		l.conn.close()
	}
	l.conn = nil
}

// send passes on what has changed, or else a heartbeat.
func (l *Link) send(v *state.View, changed bool) error {
	if err := l.store.send(l.conn); err != nil {
		return err
	}
	m := message{Names: namesSince(l.view, v)}
	l.view = v
	if changed || time.Since(l.settled) > reconcile.Poll { // no event reports a change of the host's servers
		l.settled = time.Now()
		if now := l.Settings(v); !reflect.DeepEqual(now, l.settings) {
			l.settings = now
			m.Settings = &now
		}
	}
	return l.conn.send(m)
}

// Leave ends the heartbeats, and reports whether a standby has the sockets. With stops it reads them at once.
func (l *Link) Leave(stops bool) bool {
	v := l.View()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conn != nil && !l.ended && v != nil {
		if err := errors.Join(l.send(v, true), l.conn.send(message{Stops: stops, Restarts: !stops})); err != nil {
			l.disconnect()
		}
	}
	l.ended = true
	return l.conn != nil
}

// Close leaves the standby running.
func (l *Link) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.disconnect()
	l.store.close()
}

var standbyDown = health.Warning("dns-standby")

// Status reports a standby that cannot be started.
func (l *Link) Status() (r health.Report) {
	if err := l.failure.Load(); err != nil {
		r.Add(standbyDown, "", fmt.Sprintf("workloads would lose names while the daemon is down, because the DNS standby "+
			"does not run: %v", *err), "see `journalctl -u "+Unit+"`")
	}
	return r
}

// Quit ends the standby at a socket, and reports whether there was one.
func Quit(socket string) (bool, error) {
	err := quit(socket)
	if api.IsDown(err) {
		return false, nil
	}
	return err == nil, err
}

// quit returns when the standby has closed its sockets.
func quit(socket string) error {
	c, err := dial(socket)
	if err != nil {
		return err
	}
	defer c.close()
	if err := errors.Join(c.send(message{Quit: true}), c.socket.SetReadDeadline(time.Now().Add(5*ioTime))); err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, c.socket) // without a control buffer, the kernel closes the descriptors
	return err
}
