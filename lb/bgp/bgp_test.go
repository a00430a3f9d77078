package bgp

import (
	"bytes"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	packet "github.com/osrg/gobgp/v4/pkg/packet/bgp"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/state"
)

const prefix = "10.96.0.0/12"

// announcing returns a node whose routers have its prefix.
func announcing(t *testing.T, restart time.Duration, routers ...*router) *node {
	n := start(t, nil, restart, routers...)
	n.rules.Store(1)
	n.attract(1, prefix)
	for _, r := range routers {
		r.accept(greeting(t, 65000, 0))
		r.expect("open", "announce "+prefix, "end of RIB")
	}
	return n
}

// An early End-of-RIB flushes the routes (exabgp#328), and waiting for the peer's delays them (gobgp#1632).
func TestEndOfRIBFollowsTheRules(t *testing.T) {
	r := newRouter(t)
	n := start(t, &state.Speaker{}, time.Hour, r)
	n.attract(1, prefix)
	must(t, n.Wait(t.Context(), 1))
	r.accept(greeting(t, 65000, 0))
	eventually(t, "the session", func() bool { return n.Record().Up4 })
	n.attract(2, "10.0.0.0/16")
	must(t, n.Wait(t.Context(), 2))
	n.rules.Store(2)
	r.expect("open, forwarding", "announce 10.0.0.0/16", "end of RIB")
}

func TestEndOfRIBWaitsForOtherNodes(t *testing.T) {
	r := newRouter(t)
	n := start(t, &state.Speaker{}, time.Hour, r)
	n.rules.Store(2)
	r.accept(greeting(t, 65000, 0))
	n.attract(1, "", state.NodeView{ID: "other", State: state.Unknown})
	must(t, n.Wait(t.Context(), 1))
	if n.plan.Load().complete {
		t.Error("the plan is complete while a node's liveness is unknown")
	}
	n.attract(2, prefix, state.NodeView{ID: "other", State: state.Alive})
	r.expect("open, forwarding", "announce "+prefix, "end of RIB")
}

func TestPendingRulesWithdrawNothing(t *testing.T) {
	r := newRouter(t)
	n := announcing(t, time.Hour, r)
	n.rules.Store(0)
	n.attract(2, prefix)
	must(t, n.Wait(t.Context(), 2))
	r.send(wire(t, packet.NewBGPRouteRefreshMessage(packet.AFI_IP, 0, packet.SAFI_UNICAST)))
	r.expect("announce " + prefix)
	n.attract(3, "")
	r.expect("withdraw " + prefix)
}

func TestAppliedWaitsForRetainedRoutes(t *testing.T) {
	r := newRouter(t)
	n := announcing(t, time.Hour, r)
	must(t, n.Wait(t.Context(), 1))
	must(t, r.conn.Close())
	eventually(t, "the session's end", func() bool { return n.Sessions()[0].State == api.BGPDown })
	n.attract(2, "")
	must(t, n.loop.Wait(t.Context(), 2))
	if n.Applied() != 1 || !n.Record().Up4 {
		t.Errorf("while the router retains the route: applied %d, record %+v", n.Applied(), n.Record())
	}
	r.accept(greeting(t, 65000, 0))
	r.expect("open, forwarding", "end of RIB")
	must(t, n.Wait(t.Context(), 2))
}

func TestRecordLastsForTheRestartTime(t *testing.T) {
	if !start(t, &state.Speaker{Up4: true}, time.Hour, newRouter(t)).Record().Up4 {
		t.Error("a restart cleared the record")
	}
	n := start(t, &state.Speaker{Up4: true}, time.Millisecond, newRouter(t))
	eventually(t, "a cleared record", func() bool { return !n.Record().Up4 })
}

func TestStop(t *testing.T) {
	for name, tc := range map[string]struct {
		restart time.Duration
		leaves  bool
		want    string
	}{
		"restart":              {restart: time.Hour, want: "closed"},
		"leave":                {restart: time.Hour, leaves: true, want: "notification 6/2"},
		"graceful_restart off": {want: "notification 6/2"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRouter(t)
			n := announcing(t, tc.restart, r)
			if tc.leaves {
				n.WithdrawAtEnd()
			}
			go n.stop()
			r.expect(tc.want)
		})
	}
}

func header(length int, kind byte) []byte {
	return append(bytes.Repeat([]byte{0xff}, 16), byte(length>>8), byte(length), kind)
}

func TestMalformedMessageEndsOnlyItsSession(t *testing.T) {
	for name, tc := range map[string]struct {
		message []byte
		want    string
	}{
		"no marker":    {make([]byte, 19), "1/1"},
		"too short":    {header(18, packet.BGP_MSG_KEEPALIVE), "1/2"},
		"too long":     {header(4097, packet.BGP_MSG_UPDATE), "1/2"},
		"empty update": {header(19, packet.BGP_MSG_UPDATE), "1/2"},
		"unknown type": {header(19, 9), "1/3"},
		"second open":  {greeting(t, 65000, 0), "5/0"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bad, good := newRouter(t), newRouter(t)
			n := announcing(t, time.Hour, bad, good)
			bad.send(tc.message)
			bad.expect("notification " + tc.want)
			bad.accept(greeting(t, 65000, 0))
			bad.expect("open, forwarding", "announce "+prefix, "end of RIB")
			if s := n.Sessions(); s[0].Flaps != 1 || s[1].Flaps != 0 {
				t.Errorf("sessions: %+v", s)
			}
		})
	}
}

func TestFailedSessionIsAProblem(t *testing.T) {
	for text, tc := range map[string]struct {
		greeting []byte
		want     []string
	}{
		"expected 65000, received 65009": {greeting(t, 65009, 0), []string{"open", "notification 2/2"}},
		"hold timer expired":             {greeting(t, 65000, 3*time.Second), []string{"open", "notification 4/0"}},
		"bad peer as":                    {wire(t, packet.NewBGPNotificationMessage(2, 2, nil)), []string{"open", "closed"}},
	} {
		t.Run(text, func(t *testing.T) {
			t.Parallel()
			r := newRouter(t)
			n := start(t, nil, time.Hour, r)
			r.accept(tc.greeting)
			r.expect(tc.want...)
			eventually(t, "the problem", func() bool { return strings.Contains(n.Status(&state.View{}).Line().Error, text) })
			if n.Record().Up4 {
				t.Error("the record still has a session")
			}
		})
	}
}

// playback is a connection that receives fixed bytes, and discards what is sent.
type playback struct {
	net.Conn
	in io.Reader
}

func (p playback) Read(b []byte) (int, error)  { return p.in.Read(b) }
func (p playback) Write(b []byte) (int, error) { return len(b), nil }

func playbackSession(data []byte, addr string) *session {
	conn, _ := net.Pipe()
	s := newSession(playback{conn, bytes.NewReader(data)}, offer{id: netip.MustParseAddr("192.0.2.11"),
		BGP:  &config.BGP{AS: 4200000001, HoldTime: config.DefaultHoldTime},
		peer: config.BGPPeer{Addr: netip.MustParseAddr(addr), AS: 65000}})
	s.local = s.peer.Addr.Next()
	return s
}

func TestLargestUpdateFits(t *testing.T) {
	s := playbackSession(nil, "2001:db8::1")
	s.Communities = slices.Repeat([]config.Community{{1, 2, 3}}, 64)
	many := slices.Repeat([]netip.Prefix{netip.MustParsePrefix("2001:db8:5::1/128")}, 1000)
	must(t, s.update(many, s.announcement))
	must(t, s.update(many, s.withdrawal))
}

func FuzzSession(f *testing.F) {
	for _, m := range []*packet.BGPMessage{packet.NewEndOfRib(packet.RF_IPv6_UC), packet.NewBGPRouteRefreshMessage(1, 0, 1),
		packet.NewBGPNotificationMessage(6, 2, []byte("\x04\x1b[2J"))} {
		f.Add(append(greeting(f, 65000, time.Minute), wire(f, m)...))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		s := playbackSession(data, "192.0.2.1")
		err := s.handshake(t.Context())
		if err == nil {
			must(t, s.update([]netip.Prefix{netip.MustParsePrefix(prefix)}, s.announcement))
			err = s.receive(make(chan struct{}, 1))
		}
		s.close(err)
		if strings.ContainsFunc(err.Error(), func(r rune) bool { return r < ' ' || r > '~' }) {
			t.Errorf("the peer's bytes reach the status: %q", err)
		}
	})
}

func TestUnusablePassword(t *testing.T) {
	for text, mode := range map[string]os.FileMode{"hunter2": 0o644, "\n": 0o600, "hunter2\nmore": 0o600,
		strings.Repeat("hunter2", 12): 0o600} {
		file := filepath.Join(t.TempDir(), "password")
		must(t, os.WriteFile(file, []byte(text), mode))
		must(t, os.Chmod(file, mode))
		_, err := readPassword(config.BGPPeer{Password: file})
		if err == nil || !strings.Contains(err.Error(), file) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q with mode %o: %v", text, mode, err)
		}
	}
}
