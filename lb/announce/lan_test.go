package announce

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"nodenet/internal/base/arp"
	"nodenet/internal/state"
)

// lan is an Ethernet segment with its hosts. Frames arrive at once, at
// everybody on the same side of a cut.
type lan struct {
	t     *testing.T
	start time.Time
	mu    sync.Mutex
	conns []*lanConn
	side  map[MAC]int             // of a cut
	drops func(from, to MAC) bool // nil: no frame is lost
	log   []string                // "+0.1s MAC what addr"
}

func newLAN(t *testing.T) *lan { return &lan{t: t, start: time.Now(), side: map[MAC]int{}} }

// lanConn is a station's place on the LAN.
type lanConn struct {
	l      *lan
	mac    MAC
	frames chan Frame
	closed chan struct{}
	once   sync.Once
}

func (l *lan) plug(mac MAC) *lanConn {
	w := &lanConn{l: l, mac: mac, frames: make(chan Frame, 1000), closed: make(chan struct{})}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conns = append(l.conns, w)
	return w
}

func (w *lanConn) Send(f Frame) error {
	m, err := parse(&Frame{Proto: f.Proto, From: w.mac, Payload: f.Payload})
	if err != nil {
		w.l.t.Errorf("%s sends what nobody understands: %v", w.mac, err)
		return nil
	}
	w.l.mu.Lock()
	defer w.l.mu.Unlock()
	what := "asks for"
	switch {
	case m.sender == m.addr && f.To[0]&1 != 0:
		what = "announces"
	case m.sender == m.addr:
		what = "answers for"
	case !m.sender.IsValid():
		what = "probes"
	}
	line := fmt.Sprintf("+%.1fs %s %s %s", time.Since(w.l.start).Seconds(), w.mac, what, m.addr)
	if n := len(w.l.log); n == 0 || w.l.log[n-1] != line { // both forms of an announcement are one
		w.l.log = append(w.l.log, line)
	}
	f.From = w.mac
	for _, to := range w.l.conns {
		if to != w && (w.l.drops == nil || !w.l.drops(w.mac, to.mac)) && w.l.side[to.mac] == w.l.side[w.mac] && (f.To[0]&1 != 0 || f.To == to.mac) {
			select {
			case to.frames <- f:
			default:
				w.l.t.Error("a station does not read")
			}
		}
	}
	return nil
}

// receive calls f with each frame until the station is unplugged.
func (w *lanConn) receive(f func(Frame, error)) {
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
func (l *lan) cut(macs ...MAC) {
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.side)
	for _, m := range macs {
		l.side[m] = 1
	}
}

// who asks for an address as a client at mac, and returns who answers.
func (l *lan) who(addr netip.Addr, mac MAC) []MAC {
	w := l.plug(mac)
	defer w.Close()
	f := solicitation6(ext6, mac)
	if addr.Is4() {
		f = arpFrame(arp.Request(mac, asker4, addr), broadcast)
	}
	if err := w.Send(f); err != nil {
		l.t.Error(err)
	}
	time.Sleep(10 * time.Millisecond) // of the bubble's clock
	var out []MAC
	for {
		select {
		case f := <-w.frames:
			if m, err := parse(&f); err == nil && m.sender == addr && f.To == mac {
				out = append(out, m.mac)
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

	cluster Cluster
	speaker *Speaker
	stop    func()
}

func (l *lan) host(i int) *lanHost {
	h := &lanHost{l: l, i: i, up: true, ready: true, look: make(chan struct{}, 1)}
	h.kernel = &lanKernel{h: h}
	return h
}

func (h *lanHost) Links(...string) ([]Link, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	lan := Link{Index: 2, Name: "eth0", MAC: macN(h.i), Up: h.up, Local: own6}
	for _, x := range lansN(h.i) {
		lan.Addrs = append(lan.Addrs, x.Addr)
	}
	return []Link{lan}, nil
}

func (h *lanHost) Watch(context.Context) (<-chan struct{}, error) { return h.look, nil }
func (h *lanHost) Responder() (Responder, error)                  { return h.kernel, nil }

func (h *lanHost) Gateways(Link) ([]netip.Addr, error) { return []netip.Addr{gatewayAddr}, nil }

func (h *lanHost) Open(l Link, receive func(Frame, error)) (Conn, error) {
	c := h.l.plug(l.MAC)
	go c.receive(func(f Frame, err error) {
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
	s, err := New(Options{System: h, Cluster: h.cluster, Ready: func(rev uint64, _ state.Role) bool {
		h.mu.Lock()
		defer h.mu.Unlock()
		return h.ready && (h.stuck == 0 || rev <= h.stuck)
	}})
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

func (k *lanKernel) HandOver([]Handover) error { return nil }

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
	go w.receive(func(f Frame, _ error) {
		if m, err := parse(&f); err == nil && m.sender != m.addr && k.answers(m.addr) &&
			(m.addr.Is4() || m.sender.IsValid()) { // a probe of IPv6 has no option
			_ = w.Send(answer(&m, macN(k.h.i), own6)) // it reports its own trouble
		}
	})
	return w.Close
}
