package announce

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"nodenet/internal/base/arp"
	"nodenet/internal/paths"
	"nodenet/internal/paths/neighbor"
	"nodenet/internal/paths/standby"
	"nodenet/internal/paths/synprobe"
	"nodenet/internal/state"
)

// lan is an Ethernet segment with its hosts. Frames arrive at once, at
// everybody on the same side of a cut.
type lan struct {
	t     *testing.T
	start time.Time
	mu    sync.Mutex
	conns []*lanConn
	side  map[neighbor.MAC]int             // of a cut
	drops func(from, to neighbor.MAC) bool // nil: no frame is lost
	log   []string                         // "+0.1s MAC what addr"

	onAnnouncement func(neighbor.MAC, netip.Addr) // nil: nothing is called
	dropsSYN       func(to netip.Addr) bool       // nil: no firewall does
	sent           map[neighbor.MAC][]time.Time
	announcers     map[netip.Addr]neighbor.MAC   // the last of each address, unless it is cut off
	turns          map[netip.Addr][]neighbor.MAC // all of those, without repeats
}

func newLAN(t *testing.T) *lan {
	return &lan{t: t, start: time.Now(), side: map[neighbor.MAC]int{},
		sent: map[neighbor.MAC][]time.Time{}, announcers: map[netip.Addr]neighbor.MAC{},
		turns: map[netip.Addr][]neighbor.MAC{}}
}

// lanConn is a station's place on the LAN.
type lanConn struct {
	l      *lan
	mac    neighbor.MAC
	frames chan neighbor.Frame
	closed chan struct{}
	once   sync.Once
}

func (l *lan) plug(mac neighbor.MAC) *lanConn {
	w := &lanConn{l: l, mac: mac, frames: make(chan neighbor.Frame, 1000), closed: make(chan struct{})}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conns = append(l.conns, w)
	return w
}

func (w *lanConn) Send(f neighbor.Frame) error {
	m, err := neighbor.Parse(&neighbor.Frame{Proto: f.Proto, From: w.mac, Payload: f.Payload})
	if err != nil {
		w.l.t.Errorf("%s sends what nobody understands: %v", w.mac, err)
		return nil
	}
	w.l.mu.Lock()
	defer w.l.mu.Unlock()
	w.l.sent[w.mac] = append(w.l.sent[w.mac], time.Now())
	what := "asks for"
	switch {
	case m.Sender == m.Addr && f.To[0]&1 != 0:
		what = "announces"
		if w.l.side[w.mac] == 0 {
			w.l.announcers[m.Addr] = w.mac
			w.l.turns[m.Addr] = slices.Compact(append(w.l.turns[m.Addr], w.mac))
			if w.l.onAnnouncement != nil {
				w.l.onAnnouncement(w.mac, m.Addr)
			}
		}
	case m.Sender == m.Addr:
		what = "answers for"
	case !m.Sender.IsValid():
		what = "probes"
	}
	line := fmt.Sprintf("+%.1fs %s %s %s", time.Since(w.l.start).Seconds(), w.mac, what, m.Addr)
	if n := len(w.l.log); n == 0 || w.l.log[n-1] != line { // both forms of an announcement are one
		w.l.log = append(w.l.log, line)
	}
	f.From = w.mac
	for _, to := range w.l.conns {
		if to != w && w.l.passes(w.mac, to.mac) && (f.To[0]&1 != 0 || f.To == to.mac) {
			select {
			case to.frames <- f:
			default:
				w.l.t.Error("a station does not read")
			}
		}
	}
	return nil
}

// passes reports whether a frame arrives. l.mu is held.
func (l *lan) passes(from, to neighbor.MAC) bool {
	return (l.drops == nil || !l.drops(from, to)) && l.side[from] == l.side[to]
}

// receive calls f with each frame until the station is unplugged.
func (w *lanConn) receive(f func(neighbor.Frame, error)) {
	for {
		select {
		case frame := <-w.frames:
			f(frame, nil)
		case <-w.closed:
			return
		}
	}
}

func (w *lanConn) Join([]netip.Addr) error { return nil }

func (w *lanConn) Close() {
	w.once.Do(func() {
		close(w.closed)
		w.l.mu.Lock()
		defer w.l.mu.Unlock()
		w.l.conns = slices.DeleteFunc(w.l.conns, func(x *lanConn) bool { return x == w })
	})
}

// since returns what was said from a time on, and forgets it.
func (l *lan) said() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := l.log
	l.log = nil
	return out
}

// cut splits the LAN: these stations against the rest. Without any it heals.
func (l *lan) cut(macs ...neighbor.MAC) {
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.side)
	for _, m := range macs {
		l.side[m] = 1
	}
}

// who asks for an address as a client at mac, and returns who answers.
func (l *lan) who(addr netip.Addr, mac neighbor.MAC) []neighbor.MAC {
	w := l.plug(mac)
	defer w.Close()
	f := neighbor.Solicitation(ext6, mac, asker6)
	if addr.Is4() {
		f = neighbor.ARPFrame(arp.Request(mac, asker4, addr), neighbor.Broadcast)
	}
	if err := w.Send(f); err != nil {
		l.t.Error(err)
	}
	time.Sleep(10 * time.Millisecond) // of the bubble's clock
	var out []neighbor.MAC
	for {
		select {
		case f := <-w.frames:
			if m, err := neighbor.Parse(&f); err == nil && m.Sender == addr && f.To == mac {
				out = append(out, m.MAC)
			}
		default:
			return out
		}
	}
}

// lanHost is a node on the LAN: its System and its daemon.
type lanHost struct {
	l      *lan
	i      int
	kernel *lanKernel

	mu          sync.Mutex
	up          bool
	ready       bool
	stuck       uint64 // the revision of its rules; 0: the newest
	look        chan struct{}
	frozenUntil time.Time // the daemon reads no frame before

	tookIngress atomic.Int32 // calls of Options.TookIngress

	cluster standby.Cluster
	speaker *Speaker
	stop    func()
}

func (l *lan) host(i int) *lanHost {
	h := &lanHost{l: l, i: i, up: true, ready: true, look: make(chan struct{}, 1)}
	h.kernel = &lanKernel{h: h}
	return h
}

func (h *lanHost) Links(...string) ([]neighbor.Link, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	lan := neighbor.Link{Index: 2, Name: "eth0", MAC: macN(h.i), Up: h.up, Local: own6}
	for _, x := range lansN(h.i) {
		lan.Addrs = append(lan.Addrs, x.Addr)
	}
	return []neighbor.Link{lan}, nil
}

func (h *lanHost) Watch(context.Context) (<-chan struct{}, error) { return h.look, nil }
func (h *lanHost) Responder() (Responder, error)                  { return h.kernel, nil }

// newStandby returns the Watcher of a daemon.
func (h *lanHost) newStandby(budget *neighbor.Budget) *standby.Watcher {
	return standby.New(standby.Options{Cluster: h.cluster, Budget: budget, Log: slog.New(slog.DiscardHandler),
		NewSYNs: func() standby.SYNs { return &lanSYNs{l: h.l, mac: macN(h.i)} },
		Gateway: func(netip.Addr, int) (paths.Gateway, error) { return paths.Gateway{Link: 2, Addr: gatewayAddr}, nil },
		Listen: func(l neighbor.Link, _ uint16, receive func(neighbor.Frame, error)) (neighbor.Socket, error) {
			return h.Open(l, receive)
		}})
}

// lanSYNs reach the kernel of the node whose number is the last byte of their address.
type lanSYNs struct {
	l         *lan
	mac       neighbor.MAC
	responses []netip.AddrPort
}

func (s *lanSYNs) Send(t synprobe.Target) error {
	addr := t.To.Addr().As16()
	to := macN(int(addr[15]))
	s.l.mu.Lock()
	defer s.l.mu.Unlock()
	s.l.log = append(s.l.log, fmt.Sprintf("+%.1fs %s connects to %s", time.Since(s.l.start).Seconds(), s.mac, t.To.Addr()))
	exists := addr[15] < 10
	if exists && s.l.passes(s.mac, to) && s.l.passes(to, s.mac) && (s.l.dropsSYN == nil || !s.l.dropsSYN(t.To.Addr())) {
		s.responses = append(s.responses, t.To)
	}
	return nil
}

func (s *lanSYNs) Responses() ([]netip.AddrPort, error) {
	defer s.Close()
	return s.responses, nil
}

func (s *lanSYNs) Close() { s.responses = nil }

func (h *lanHost) Open(l neighbor.Link, receive func(neighbor.Frame, error)) (Conn, error) {
	c := h.l.plug(l.MAC)
	go c.receive(func(f neighbor.Frame, err error) {
		h.mu.Lock()
		wait := time.Until(h.frozenUntil)
		h.mu.Unlock()
		time.Sleep(wait)
		receive(f, err)
	})
	return c, nil
}

func (h *lanHost) set(change func()) {
	h.mu.Lock()
	change()
	h.mu.Unlock()
	select {
	case h.look <- struct{}{}:
	default:
	}
}

// run starts the daemon with a view.
func (h *lanHost) run(v *state.View) {
	budget := neighbor.NewBudget(neighbor.DefaultRate)
	s, err := New(Options{System: h, Budget: budget, Standby: h.newStandby(budget), Ready: func(rev uint64, _ state.Role) bool {
		h.mu.Lock()
		defer h.mu.Unlock()
		return h.ready && (h.stuck == 0 || rev <= h.stuck)
	}, TookIngress: func() { h.tookIngress.Add(1) }})
	if err != nil {
		h.l.t.Fatal(err)
	}
	h.speaker = s
	h.sees(v)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	h.stop = func() {
		cancel()
		if err := <-done; err != nil {
			h.l.t.Error(err)
		}
		h.stop = func() {}
	}
}

func (h *lanHost) sees(v *state.View) { h.speaker.Set(v) }

// state returns what the daemon says of an address.
func (h *lanHost) state(a netip.Addr) AddressStatus {
	for _, st := range h.speaker.Addresses() {
		if st.Addr == a {
			return st
		}
	}
	return AddressStatus{}
}

// lanKernel is the host's kernel: it answers for a while without the daemon.
// With the daemon there, it leaves that to it: the test sees one answer.
type lanKernel struct {
	h     *lanHost
	mu    sync.Mutex
	until map[netip.Addr]time.Time
	told  int
}

func (k *lanKernel) calls() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.told
}

func (k *lanKernel) answers(a netip.Addr) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return time.Now().Before(k.until[a])
}

func (k *lanKernel) Addrs() ([]netip.Addr, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	var out []netip.Addr
	for a, t := range k.until {
		if time.Now().Before(t) {
			out = append(out, a)
		}
	}
	return out, nil
}

func (k *lanKernel) Set(list []LinkAddrs) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.told++
	k.until = map[netip.Addr]time.Time{}
	for _, s := range list {
		for _, a := range s.Addrs {
			k.until[a] = time.Now().Add(holdTime)
		}
	}
	return nil
}

func (k *lanKernel) Close() error { return nil }

// alone answers from now on as the kernel does while there is no daemon.
func (k *lanKernel) alone() (stop func()) {
	w := k.h.l.plug(macN(k.h.i))
	go w.receive(func(f neighbor.Frame, _ error) {
		if m, err := neighbor.Parse(&f); err == nil && m.Sender != m.Addr && k.answers(m.Addr) &&
			(m.Addr.Is4() || m.Sender.IsValid()) { // a probe of IPv6 has no option
			_ = w.Send(neighbor.Answer(&m, macN(k.h.i), own6)) // it reports its own trouble
		}
	})
	return w.Close
}
