package dnsstandby

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns"
	"nodenet/dns/plugin/plugintest"
	"nodenet/internal/base/fdstore"
	"nodenet/internal/state"
	"nodenet/spec"
)

type program struct{ replaced, lacks atomic.Bool }

func (p *program) Replaced() bool                  { return p.replaced.Swap(false) }
func (p *program) LacksEntry(context.Context) bool { return p.lacks.Load() }

// host has a daemon's link and the standbys that it starts, in the test's process.
type host struct {
	*testing.T
	program
	socket  string
	started atomic.Int32
	running atomic.Int32
	frozen  atomic.Pointer[chan struct{}]
}

var loopback = netip.MustParseAddr("127.0.0.1")

func (h *host) startStandby(context.Context) error {
	ln, err := net.ListenUnix("unix", &net.UnixAddr{Name: h.socket})
	if err != nil {
		return err
	}
	h.started.Add(1)
	h.running.Add(1)
	go func() {
		defer h.running.Add(-1)
		(&Process{Log: slog.New(slog.DiscardHandler), Program: &h.program}).Run(h.Context(), ln)
	}()
	return nil
}

// startDaemon returns its link, its socket for queries, which it never reads, and a function that ends it.
func (h *host) startDaemon() (*Link, *net.UDPConn, func()) {
	web := &state.ServiceView{Service: spec.Service{Namespace: "shop", Name: "web"}, VIP: netip.MustParseAddr("10.96.0.7")}
	v := state.NewView(state.View{Rev: 1}, nil, []*state.ServiceView{web})
	l := Open(Options{Socket: h.socket, Resolvers: []netip.Addr{loopback}, Start: h.startStandby, Changed: func() {},
		View: func() *state.View {
			if thaw := h.frozen.Load(); thaw != nil {
				<-*thaw
			}
			return v
		},
		Applied: func() <-chan struct{} { return nil },
		Wanted:  func(*state.View) bool { return true },
		Settings: func(*state.View) Settings {
			return Settings{Outline: dns.Outline{Zone: "cluster.local"}, Clients: map[netip.Addr]Client{loopback: {}}}
		}})
	keeper := fdstore.New(l.Store(), ResolverSockets, slog.New(slog.DiscardHandler))
	name := fdstore.Name("udp", netip.AddrPortFrom(loopback, 53)) + "-0"
	socket, inherited := keeper.Open(name, "udp", netip.AddrPortFrom(loopback, 0)).(*net.UDPConn)
	if !inherited {
		var err error
		socket, err = net.ListenUDP("udp", &net.UDPAddr{IP: loopback.AsSlice()})
		if err != nil || keeper.Keep(name, socket) != nil {
			h.Fatal("no socket:", err)
		}
	}
	ctx, cancel := context.WithCancel(h.Context())
	done := make(chan error)
	go func() { done <- l.Run(ctx) }()
	plugintest.WaitFor(h.T, "the standby has the settings", func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.view != nil && l.Covers()
	})
	return l, socket, func() {
		cancel()
		<-done
		l.Close()
		socket.Close()
	}
}

func (h *host) wantAnswer(when string, at net.Addr) {
	h.Helper()
	q := new(wire.Msg).SetQuestion("web.shop.svc.cluster.local.", wire.TypeA)
	m, _, err := (&wire.Client{Timeout: time.Minute}).Exchange(q, at.String())
	if err != nil || plugintest.Data(m) != "10.96.0.7" {
		h.Fatalf("%s: %v, %v", when, m, err)
	}
}

func TestLifeOfAStandby(t *testing.T) {
	h := &host{T: t, socket: filepath.Join(t.TempDir(), "s")}
	l, socket, end := h.startDaemon()
	at := socket.LocalAddr()

	thaw := make(chan struct{})
	h.frozen.Store(&thaw)
	h.wantAnswer("the daemon is frozen", at)
	close(thaw)
	if !l.Leave(true) {
		t.Error("the standby does not have the sockets")
	}
	end()
	h.wantAnswer("the daemon is stopped", at)

	h.replaced.Store(true)
	_, socket, end = h.startDaemon()
	if socket.LocalAddr().String() != at.String() || h.started.Load() != 2 {
		t.Errorf("after an upgrade: socket %s, want %s; %d standbys, want 2", socket.LocalAddr(), at, h.started.Load())
	}
	end()
	h.wantAnswer("the daemon has crashed", at)

	if ended, err := Quit(h.socket); !ended || err != nil {
		t.Errorf("Quit: %v, %v", ended, err)
	}
	free, err := net.ListenPacket("udp", at.String())
	if err != nil {
		t.Fatal("the socket outlasts the standby:", err)
	}
	free.Close()

	l, _, end = h.startDaemon()
	h.lacks.Store(true)
	l.Leave(true)
	end()
	plugintest.WaitFor(t, "the standby ends after a downgrade", func() bool { return h.running.Load() == 0 })
}
