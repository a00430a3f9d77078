package bgp

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	packet "github.com/osrg/gobgp/v4/pkg/packet/bgp"

	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/spec"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !holds(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("timed out waiting for " + what)
		}
	}
}

// router is a scripted peer on loopback. It sends neither keepalives nor End-of-RIB.
type router struct {
	t        *testing.T
	listener net.Listener
	conn     net.Conn
}

func newRouter(t *testing.T) *router {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return &router{t: t, listener: l}
}

// greeting is a router's OPEN and first KEEPALIVE.
func greeting(t testing.TB, as uint32, hold time.Duration) []byte {
	id := netip.MustParseAddr("192.0.2.1")
	open, err := (&offer{id: id, peer: config.BGPPeer{Addr: id},
		BGP: &config.BGP{AS: as, HoldTime: spec.Duration(hold), RestartTime: config.DefaultRestartTime}}).open()
	must(t, err)
	return append(wire(t, open), wire(t, packet.NewBGPKeepAliveMessage())...)
}

func wire(t testing.TB, m *packet.BGPMessage) []byte {
	b, err := m.Serialize()
	must(t, err)
	return b
}

func (r *router) accept(first []byte) {
	conn, err := r.listener.Accept()
	must(r.t, err)
	r.t.Cleanup(func() { _ = conn.Close() })
	must(r.t, conn.SetDeadline(time.Now().Add(time.Minute)))
	r.conn = conn
	r.send(first)
}

func (r *router) send(b []byte) {
	_, err := r.conn.Write(b)
	must(r.t, err)
}

// next describes the next message that is no KEEPALIVE.
func (r *router) next() string {
	b := make([]byte, packet.BGP_HEADER_LENGTH, packet.BGP_MAX_MESSAGE_LENGTH)
	if _, err := io.ReadFull(r.conn, b); err != nil {
		return "closed"
	}
	var h packet.BGPHeader
	must(r.t, h.DecodeFromBytes(b))
	_, err := io.ReadFull(r.conn, b[len(b):h.Len])
	must(r.t, err)
	m, err := packet.ParseBGPMessage(b[:h.Len])
	must(r.t, err)
	switch m := m.Body.(type) {
	case *packet.BGPOpen:
		caps := m.OptParams[0].(*packet.OptionParameterCapability).Capability
		if c, ok := caps[len(caps)-1].(*packet.CapGracefulRestart); ok && c.Tuples[0].Flags != 0 {
			return "open, forwarding"
		}
		return "open"
	case *packet.BGPNotification:
		must(r.t, r.conn.Close())
		return fmt.Sprintf("notification %d/%d", m.ErrorCode, m.ErrorSubcode)
	case *packet.BGPUpdate:
		if len(m.NLRI) > 0 {
			return "announce " + m.NLRI[0].NLRI.String()
		}
		if len(m.WithdrawnRoutes) > 0 {
			return "withdraw " + m.WithdrawnRoutes[0].NLRI.String()
		}
		return "end of RIB"
	}
	return r.next()
}

func (r *router) expect(messages ...string) {
	r.t.Helper()
	for _, want := range messages {
		if got := r.next(); got != want {
			r.t.Fatalf("got %q, want %q", got, want)
		}
	}
}

// node is a running Speaker.
type node struct {
	*Speaker
	rules atomic.Uint64 // the load balancer's revision
	stop  func()
}

func start(t *testing.T, restarted *state.Speaker, restart time.Duration, routers ...*router) *node {
	c := &config.BGP{AS: 65001, HoldTime: spec.Duration(time.Hour), RestartTime: spec.Duration(restart)}
	for _, r := range routers {
		at := netip.MustParseAddrPort(r.listener.Addr().String())
		c.Peers = append(c.Peers, config.BGPPeer{Addr: at.Addr(), Port: at.Port(), AS: 65000})
	}
	n := &node{}
	n.Speaker = New(Options{Config: c, RouterID: netip.MustParseAddr("192.0.2.11"), Restarted: restarted, Changed: func() {},
		Declared: func(*state.View) bool { return true },
		Ready:    func(rev uint64, _ state.Role) bool { return n.rules.Load() >= rev }})
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { _ = n.Run(ctx) })
	n.stop = func() { cancel(); wg.Wait() }
	t.Cleanup(n.stop)
	return n
}

// attract sets a view in which the node attracts one prefix, or for "" none.
func (n *node) attract(rev uint64, prefix string, others ...state.NodeView) {
	p, _ := netip.ParsePrefix(prefix)
	n.Set(state.NewView(state.View{Rev: rev, Self: "self", Nodes: append(others, state.NodeView{ID: "self", Self: true, State: state.Alive,
		Node: state.Node{ServiceRange: p, Speaker: &state.Speaker{Services: true, Up4: true}}})}, nil, nil))
}
