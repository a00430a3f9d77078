package process

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"net/url"
	"os"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"nodenet/api"
	"nodenet/ingress"
	"nodenet/internal/base/backoff"
	"nodenet/internal/base/supervise"
	"nodenet/internal/health"
	"nodenet/internal/redact"
)

// Program is the installed file that a process was started from.
type Program interface {
	// Replaced reports whether it is another one by now.
	Replaced() bool
	// LacksEntry reports whether it is now of a release whose daemon serves the web itself.
	LacksEntry(context.Context) bool
}

// Process is the web entry in a process of its own. It is safe for concurrent use.
type Process struct {
	WebUI ingress.WebUI // may be set before Run

	logs    io.Writer
	program Program
	log     atomic.Pointer[slog.Logger]
	daemon  atomic.Pointer[wire] // that has attached last
	keys    *keyring
	metrics *prometheus.Registry

	finishing context.Context // ends with the reason for which the process finishes
	finish    context.CancelCauseFunc
	waiting   context.Context // for the requests that run then
	quit      context.CancelFunc
	serving   context.Context
	stop      context.CancelFunc
	stopped   sync.WaitGroup

	updating sync.Mutex
	rev      uint64 // counts plans, since each daemon has revisions of its own

	mu        sync.Mutex
	owner     string
	outdated  bool            // the daemon has attached since the program was replaced
	server    *ingress.Server // nil before the first update
	part      *supervise.Part
	setup     Setup
	drain     time.Duration
	sockets   sockets
	problems  map[uint16]string
	listeners map[uint16]*yielding
}

// NewProcess returns an entry that does nothing before Run. It logs in the daemon's format.
func NewProcess(logs io.Writer, program Program) *Process {
	p := &Process{logs: logs, program: program, metrics: prometheus.NewRegistry(), listeners: map[uint16]*yielding{}}
	p.log.Store(p.logger(Setup{}))
	p.keys = newKeyring(p.attached)
	p.finishing, p.finish = context.WithCancelCause(context.Background())
	p.waiting, p.quit = context.WithCancel(context.Background())
	p.serving, p.stop = context.WithCancel(context.Background())
	return p
}

func (p *Process) logger(s Setup) *slog.Logger {
	o := &slog.HandlerOptions{Level: s.LogLevel, ReplaceAttr: redact.Attr}
	if s.LogJSON {
		return slog.New(slog.NewJSONHandler(p.logs, o)).With("part", "ingress")
	}
	return slog.New(slog.NewTextHandler(p.logs, o)).With("part", "ingress")
}

// attached returns the connection of the daemon; nil: it is away.
func (p *Process) attached() *wire {
	if w := p.daemon.Load(); w != nil && w.lasts.Err() == nil {
		return w
	}
	return nil
}

// Finish lets Run return when the running requests have finished, or after the daemon's ingress_drain.
func (p *Process) Finish() { p.finish(errors.New("it received a request to stop")) }

// Finishes reports whether the entry waits for its last requests.
func (p *Process) Finishes() bool { return p.finishing.Err() != nil }

// Quit lets Run return without that wait.
func (p *Process) Quit() {
	p.Finish()
	p.quit()
}

// Run works for the daemons that connect to ln, which it closes. It also finishes by itself, for a new program or
// a new Setup: the daemon starts the next entry.
func (p *Process) Run(ln *net.UnixListener) {
	var accepting sync.WaitGroup
	accepting.Go(func() { p.accept(ln) })
	accepting.Go(p.watchProgram)
	<-p.finishing.Done()
	p.log.Load().Info("ingress stops", "why", context.Cause(p.finishing))
	p.sayGoodbye()
	p.mu.Lock()
	server, drain := p.server, p.drain
	p.mu.Unlock()
	if server != nil {
		wait, cancel := context.WithTimeout(p.waiting, drain)
		server.Drain(wait)
		cancel()
	}
	p.mu.Lock()
	p.stop()
	p.mu.Unlock()
	p.stopped.Wait()
	p.mu.Lock()
	p.sockets.close()
	p.mu.Unlock()
	ln.Close()
	accepting.Wait()
}

// sayGoodbye tells the daemon if the entry is finishing, so that its end does not count as a crash.
func (p *Process) sayGoodbye() {
	if w := p.attached(); w != nil && p.Finishes() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_, _ = call[nothing](ctx, w, callGoodbye, nothing{}, nil) // the daemon may be gone
	}
}

// accept closes all connections when ln is closed.
func (p *Process) accept(ln *net.UnixListener) {
	open, cancel := context.WithCancel(context.Background())
	defer cancel()
	for {
		conn, err := ln.AcceptUnix()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // no file is free
			time.Sleep(100 * time.Millisecond)
			continue
		}
		if uid, err := peerUser(conn); err != nil || uid != 0 && int(uid) != os.Geteuid() {
			conn.Close()
			continue
		}
		w := newWire(conn, mostToEntry, nil)
		w.handlers = p.handlers(w)
		release := context.AfterFunc(open, w.close)
		go func() { w.run(); release() }()
	}
}

// watchProgram makes room for the daemon of a release that does not know this process.
func (p *Process) watchProgram() {
	for backoff.Sleep(p.serving, 500*time.Millisecond) {
		if w := p.attached(); w != nil {
			select {
			case <-w.lasts.Done():
			case <-p.serving.Done():
			}
			continue
		}
		if !p.program.LacksEntry(p.serving) {
			continue
		}
		p.mu.Lock()
		p.sockets.close()
		for _, l := range p.listeners {
			l.yield()
		}
		p.mu.Unlock()
		p.finish(errors.New("the installed release runs the ingress in its daemon"))
		return
	}
}

func (p *Process) handlers(w *wire) map[string]handler {
	return map[string]handler{
		callOwner: plain(func(context.Context, nothing) (string, error) {
			p.mu.Lock()
			defer p.mu.Unlock()
			return p.owner, nil
		}),
		callAttach: func(_ context.Context, call *frame) (frame, error) { return p.attach(w, call) },
		callUpdate: func(ctx context.Context, call *frame) (frame, error) {
			return plain(func(ctx context.Context, u update) (report, error) { return p.update(ctx, u, call) })(ctx, call)
		},
		callTrace: plain(func(ctx context.Context, q url.Values) (*api.IngressTrace, error) {
			if s := p.started(); s != nil {
				return s.Trace(ctx, q)
			}
			return nil, api.Errorf(api.CodeNotReady, "the ingress is starting: try again")
		}),
		callRequests: plain(func(_ context.Context, service string) (map[netip.Addr]int, error) {
			if s := p.started(); s != nil {
				return s.Requests(service), nil
			}
			return nil, nil
		}),
		callMetrics: plain(func(context.Context, nothing) ([]*dto.MetricFamily, error) { return p.metrics.Gather() }),
		callQuit:    plain(func(context.Context, nothing) (nothing, error) { p.Quit(); return nothing{}, nil }),
	}
}

func (p *Process) started() *ingress.Server {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.server
}

// attach makes w the connection of the daemon. That gets the sockets, since it could not open their ports again.
func (p *Process) attach(w *wire, call *frame) (answer frame, err error) {
	if was := p.daemon.Swap(w); was != nil && was != w {
		was.close()
	}
	p.sayGoodbye()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.outdated = p.program.Replaced()
	if err := lenient.Unmarshal(call.Body, &p.owner); err != nil {
		return answer, err
	}
	answer.sockets, err = p.sockets.clone()
	return answer, err
}

// update returns when requests are routed by u. It takes the sockets of its call.
func (p *Process) update(ctx context.Context, u update, call *frame) (r report, err error) {
	p.updating.Lock()
	defer p.updating.Unlock()
	if ctx.Err() != nil { // another daemon has attached
		return r, ctx.Err()
	}
	server, part := p.serverFor(u)
	if err := p.keys.add(u.Certificates); err != nil {
		p.log.Load().Error("certificate is not used", "err", err)
	}
	if len(u.Plan) > 0 && p.serving.Err() == nil {
		plan, err := decodePlan(u.Plan)
		if err != nil {
			return r, fmt.Errorf("read the routes: %w", err)
		}
		p.mu.Lock()
		p.sockets, call.sockets, p.problems = call.sockets, p.sockets, u.Problems
		p.mu.Unlock()
		p.rev++
		server.Set(p.rev, plan)
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(p.serving, cancel)()
		if err := server.Wait(ctx, p.rev); err != nil {
			return r, err
		}
		p.keys.keep(plan)
	}
	h, used := server.Status()
	if trouble := part.Trouble(); trouble != "" {
		h.Add(health.Panicked, "", trouble, "please report it with the stack in "+seeLog)
	}
	if why := context.Cause(p.finishing); why != nil {
		h.Summary += fmt.Sprintf("; %v, so it restarts when its requests have finished", why)
	}
	return report{Health: h, Used: used, Ejections: server.Ejections()}, nil
}

// serverFor starts the server at the first update. If the process has to finish, the drain of u applies.
func (p *Process) serverFor(u update) (*ingress.Server, *supervise.Part) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.drain = u.Drain
	if p.server == nil {
		log := p.logger(u.Setup)
		p.log.Store(log)
		p.setup, p.part = u.Setup, supervise.New("ingress", log)
		server := ingress.New(ingress.Options{Settings: u.Setup.Settings, Certificates: p.keys, Logger: log,
			Registry: p.metrics, Part: p.part, Listen: p.listen, WebUI: p.WebUI})
		if p.server = server; p.serving.Err() == nil {
			p.stopped.Go(func() { _ = server.Run(p.serving) }) // it has no error but the end
		}
	}
	switch {
	case p.outdated:
		p.finish(errors.New("nodectl was replaced"))
	case !reflect.DeepEqual(p.setup, u.Setup):
		p.finish(errors.New("its settings have changed"))
	}
	return p.server, p.part
}

func (p *Process) listen(port uint16) (net.Listener, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if problem := p.problems[port]; problem != "" {
		return nil, errors.New(problem)
	}
	ln, err := p.sockets.listener(port)
	if err != nil {
		return nil, err
	}
	p.listeners[port] = newYielding(ln)
	return p.listeners[port], nil
}
