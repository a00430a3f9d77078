package dnsstandby

import (
	"context"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"time"

	"nodenet/daemon/runtime/docker/dnsproxy"
	"nodenet/internal/base/fdstore"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/base/supervise"
)

// Program is the installed file of the process.
type Program interface {
	// Replaced reports whether it is another one than at the start.
	Replaced() bool
	// LacksEntry reports whether it is that of a release without a standby, whose daemon sends no heartbeats.
	LacksEntry(context.Context) bool
}

// Process is the standby.
type Process struct {
	Log     *slog.Logger
	Program Program
	// Manager keeps the state of a standby that crashes. It may be nil.
	Manager fdstore.Store

	part    *supervise.Part
	view    lastView
	held    descriptors
	daemon  *conn // nil: none is connected
	serving *takeover
	isKept  bool // the Manager has a checkpoint, or part of one
}

// event is a new connection, one of its messages, or its end.
type event struct {
	from *conn
	message
	descriptor descriptor
	begins     bool
	ends       bool
}

// Run serves until ctx ends, a daemon ends it, or it has nothing left to do. It closes the listener.
func (p *Process) Run(ctx context.Context, ln *net.UnixListener) {
	ctx, cancel := context.WithCancel(ctx)
	p.part = supervise.New("dns standby", p.Log)
	p.held = descriptors{}
	events := make(chan event)
	var readers sync.WaitGroup
	readers.Go(func() { accept(ctx, ln, events, &readers) })
	defer readers.Wait()
	defer cancel() // whoever has asked for the end waits for that of its connection
	defer ln.Close()
	defer p.release()

	silence := time.NewTimer(restartTime)
	if p.restore() {
		p.takeOver()
	}
	sweep := reconcile.Beat(reconcile.Poll)
	for {
		select {
		case e := <-events:
			if e.Quit {
				return
			}
			if wait, matters := p.handle(e); matters {
				silence.Reset(wait)
			}
		case <-silence.C:
			if p.isUseless(ctx) {
				return
			}
			p.takeOver()
		case <-sweep:
			sweep = reconcile.Beat(reconcile.Poll)
			if _, err := os.Stat(ln.Addr().String()); err != nil || p.serving != nil && p.daemon == nil && p.isUseless(ctx) {
				return
			}
			p.dropEnded()
		case <-ctx.Done():
			p.isKept = false // the checkpoint stays for a restart; a stop removes it
			return
		}
	}
}

func accept(ctx context.Context, ln *net.UnixListener, events chan<- event, readers *sync.WaitGroup) {
	for {
		socket, err := ln.AcceptUnix()
		if err != nil {
			return
		}
		readers.Go(func() { read(ctx, newConn(socket), events) })
	}
}

func read(ctx context.Context, c *conn, events chan<- event) {
	defer c.close()
	defer context.AfterFunc(ctx, func() { c.socket.Close() })()
	for e := (event{from: c, begins: true}); ; {
		select {
		case events <- e:
		case <-ctx.Done():
			return
		}
		if e.ends {
			return
		}
		m, d, err := c.receive()
		e = event{from: c, message: m, descriptor: d, ends: err != nil}
		if err != nil {
			e.message = message{}
		}
	}
}

// handle returns how long the daemon may be silent from now on, if the event changes that.
func (p *Process) handle(e event) (wait time.Duration, matters bool) {
	switch {
	case e.begins:
		p.greet(e.from)
		return 0, false
	case e.ends && e.from != p.daemon:
		return 0, false
	case e.ends:
		p.daemon = nil
		return restartTime, true
	}
	p.standBack()
	p.daemon = e.from
	switch {
	case e.Descriptor != "":
		p.held.put(e.Descriptor, e.descriptor)
	case e.Drop != "":
		p.held.drop(e.Drop)
	case e.Stops:
		p.daemon = nil
		return 0, true
	case e.Restarts:
		p.daemon = nil
		return restartTime, true
	}
	p.view.take(e.message)
	return frozenAfter, true
}

// greet returns all descriptors. After an error, the daemon connects again.
func (p *Process) greet(c *conn) {
	for name, d := range p.held {
		if c.sendDescriptor(name, d) != nil {
			return
		}
	}
	_ = c.send(message{Ready: true, Outdated: p.Program.Replaced(), Settings: &p.view.Settings})
}

func (p *Process) isUseless(ctx context.Context) bool {
	return p.daemon == nil && len(p.view.Clients)+len(p.view.Sandboxes) == 0 || p.Program.LacksEntry(ctx)
}

// takeover is the time without a daemon.
type takeover struct {
	resolver  *dnsproxy.Server
	sockets   []io.Closer
	sandboxes map[string]*resumed
}

// resumed is a sandbox that is served.
type resumed struct {
	server  *dnsproxy.Server
	netns   *os.File
	sockets []io.Closer
}

func (p *Process) takeOver() {
	if p.serving != nil {
		return
	}
	p.Log.Info("the daemon is down or frozen: answering DNS queries", "workloads", len(p.view.Clients))
	p.view.peers.silent.Store(false)
	t := &takeover{resolver: dnsproxy.NewServer(p.view.serveResolver, p.part), sandboxes: map[string]*resumed{}}
	proxies := dnsproxy.New(dnsproxy.Node{Cluster: &p.view}, &p.view, p.part)
	for name := range p.held {
		if id, isSandbox := strings.CutPrefix(name, ProxySockets+dnsproxy.KeptNetns); isSandbox {
			p.resume(t, proxies, id)
		} else if strings.HasPrefix(name, ResolverSockets) {
			t.sockets = append(t.sockets, p.serveResolver(t.resolver, name))
		}
	}
	p.serving = t
	if err := p.checkpoint(); err != nil {
		p.Log.Error("a crash of the standby would lose the names", "err", err)
	}
}

func (p *Process) serveResolver(s *dnsproxy.Server, name string) io.Closer {
	socket := p.open(name)
	switch socket := socket.(type) {
	case *net.UDPConn:
		s.ServeUDP(socket)
	case *net.TCPListener:
		s.ServeTCP(socket)
	}
	return socket
}

func (p *Process) resume(t *takeover, proxies *dnsproxy.Proxies, id string) {
	sockets := []io.Closer{p.open(ProxySockets + dnsproxy.KeptUDP + id), p.open(ProxySockets + dnsproxy.KeptTCP + id),
		p.open(ProxySockets + dnsproxy.KeptNetns + id)}
	udp, hasUDP := sockets[0].(*net.UDPConn)
	tcp, hasTCP := sockets[1].(*net.TCPListener)
	netns, hasNetns := sockets[2].(*os.File)
	if !hasUDP || !hasTCP || !hasNetns {
		closeAll(sockets)
		return
	}
	t.sandboxes[id] = &resumed{server: proxies.Resume(id, netns, udp, tcp), netns: netns, sockets: sockets}
}

// open returns a copy of a descriptor as a socket, or a network namespace as a file. Nil: it cannot.
func (p *Process) open(name string) (c io.Closer) {
	d, has := p.held[name]
	if !has {
		return nil
	}
	f, err := d.file(name)
	switch {
	case err != nil:
	case strings.Contains(name, "-udp-"):
		defer f.Close()
		c, err = net.FilePacketConn(f)
	case strings.Contains(name, "-tcp-"):
		defer f.Close()
		c, err = net.FileListener(f)
	default:
		return f
	}
	if err != nil {
		p.Log.Error("socket is not served", "name", name, "err", err)
		return nil
	}
	return c
}

func closeAll(all []io.Closer) {
	for _, c := range all {
		if c != nil {
			c.Close()
		}
	}
}

// dropEnded closes the sockets of containers that have ended, which would keep their network namespaces.
func (p *Process) dropEnded() {
	if p.serving == nil {
		return
	}
	for id, s := range p.serving.sandboxes {
		if !dnsproxy.HasEnded(s.netns) {
			continue
		}
		s.server.Drain()
		closeAll(s.sockets)
		delete(p.serving.sandboxes, id)
		for _, prefix := range []string{dnsproxy.KeptUDP, dnsproxy.KeptTCP, dnsproxy.KeptNetns} {
			p.held.drop(ProxySockets + prefix + id)
			p.dropKept(ProxySockets + prefix + id)
		}
	}
}

// standBack leaves further queries to the daemon, and finishes the pending ones.
func (p *Process) standBack() {
	defer p.dropCheckpoint()
	t := p.serving
	if t == nil {
		return
	}
	var drains sync.WaitGroup
	drains.Go(t.resolver.Drain)
	for _, s := range t.sandboxes {
		drains.Go(s.server.Drain)
		t.sockets = append(t.sockets, s.sockets...)
	}
	drains.Wait()
	p.view.work.Wait()
	closeAll(t.sockets)
	p.serving = nil
	p.Log.Info("no longer answering DNS queries")
}

func (p *Process) release() {
	p.standBack()
	for name := range p.held {
		p.held.drop(name)
	}
}
