package leases

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/overlay/bridgeport"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// quietPorts are ports behind which nobody answers.
type quietPorts struct{ bridgeport.Kernel }

func (quietPorts) Answers(context.Context, bridgeport.Port, net.HardwareAddr, []netip.Addr, bridgeport.Patience) (bool, error) {
	return false, nil
}

// oldNode answers the question whether a machine is still there.
type oldNode struct {
	fake.NoPeers
	answers bool
	err     error
	asked   *question
}

func (o *oldNode) Call(_ context.Context, _ state.NodeID, _ string, req []byte) ([]byte, error) {
	o.asked = new(question)
	answer, err := state.Encode(o.answers)
	return answer, errors.Join(err, state.Decode(req, o.asked), o.err)
}

var movedMAC = net.HardwareAddr{0x52, 0x54, 0, 0, 0, 1}

// newMoves returns a node with one port, and the lease of a machine on a server.
func newMoves(t *testing.T, server state.NodeID) (*Moves, *fake.Env, *port) {
	env := fake.New(t)
	env.Config.Networks[0].Overlay, env.Config.Networks[0].DHCP = spec.OverlayEthernet, true
	env.Declare(env.Config)
	l := state.LeaseValue{Network: "pods", Addr: netip.MustParseAddr("10.244.9.9"), MAC: movedMAC.String(), Hostname: "vm",
		Server: server}
	if server == "" {
		l.Server = env.Self
	}
	env.Put(state.Put(state.Lease, state.KindLease, l.Key(), l))
	m := NewMoves(MoveOptions{Env: env.Env, Ports: &quietPorts{}, Record: func(api.Event) {}})
	p := &port{Port: bridgeport.Port{Index: 1, Name: "tap0", Network: "pods"}, senders: map[string]*sender{}}
	m.ports[1], m.listed = p, true
	t.Cleanup(m.work.Wait)
	return m, env, p
}

func TestWhoIsAsked(t *testing.T) {
	const old = state.NodeID("old")
	for name, c := range map[string]struct {
		node    state.NodeView
		peer    oldNode
		doubted bool
		want    string // how the old node is asked: short, long, or not
		answers bool
		fails   bool
	}{
		"a move":                 {want: "short"},
		"a port with a past":     {doubted: true, want: "long"},
		"a forger":               {peer: oldNode{answers: true}, want: "short", answers: true},
		"an error is no silence": {peer: oldNode{err: errors.New("cut")}, want: "short", fails: true},
		"a suspect node":         {node: state.NodeView{State: state.Suspect}, peer: oldNode{err: errors.New("cut")}, want: "short"},
		"a dead node":            {node: state.NodeView{State: state.Dead}, want: "not"},
	} {
		t.Run(name, func(t *testing.T) {
			m, env, p := newMoves(t, old)
			if c.node.State != state.Suspect && c.node.State != state.Dead {
				c.node.State = state.Alive
			}
			m.Peers = &c.peer
			c.node.ID = old
			v := state.NewView(state.View{Nodes: []state.NodeView{c.node}}, nil, nil)
			answers, err := m.ask(t.Context(), v, claim{port: p, sender: &sender{mac: movedMAC}, doubted: c.doubted,
				place: m.locate(env.Store.Snapshot(), "pods", movedMAC)})
			got := "not"
			if q := c.peer.asked; q != nil {
				got = map[bridgeport.Patience]string{{Paused: shortSilence, Running: longSilence}: "short",
					always(longSilence): "long"}[q.patience()]
			}
			if got != c.want || answers != c.answers || (err != nil) != c.fails {
				t.Errorf("asked %s, answers %v, error %v", got, answers, err)
			}
		})
	}
}

// Two machines with one MAC must not take turns: one that loses its lease has a right to it, unless it lost to such a right.
func TestRightToTakeBack(t *testing.T) {
	for _, senior := range []bool{false, true} {
		m, env, p := newMoves(t, "")
		m.heard(t.Context(), p, movedMAC)
		if _, err := m.answer(t.Context(), "new", question{Network: "pods", MAC: movedMAC.String(), Senior: senior}); err != nil {
			t.Fatal(err)
		}
		l := *env.Store.Snapshot().LeasesOf("pods", movedMAC.String())[0]
		l.Server, l.OnPort = "new", true
		env.Put(state.Put(state.Lease, state.KindLease, l.Key(), l))
		m.review(t.Context())
		if s := p.senders[movedMAC.String()]; s.holds || s.lost.IsZero() != senior {
			t.Errorf("taken by a senior: %v; the sender is %+v", senior, s)
		}
	}
}

func TestAttachedPortGetsOnlyItsOwnLease(t *testing.T) {
	m, env, p := newMoves(t, "old")
	env.Endpoint(state.Endpoint{ID: "a/eth0", Namespace: "default", Mode: spec.ModeDHCP, MAC: "52:54:00:00:00:02", HostIf: p.Name})
	c := claim{port: p, sender: &sender{mac: movedMAC}, place: m.locate(env.Store.Snapshot(), "pods", movedMAC)}
	if _, no := m.examine(t.Context(), c); !strings.Contains(no.text, "tap0 sends with the MAC of vm (10.244.9.9)") {
		t.Errorf("refusal: %+v", no)
	}
}

func TestLeaseThatMovedOnIsNotTaken(t *testing.T) {
	m, env, p := newMoves(t, "third")
	c := claim{port: p, sender: &sender{mac: movedMAC}, place: place{node: "old"}}
	if _, err := m.take(env.Store.Snapshot(), c); !errors.Is(err, errOvertaken) {
		t.Errorf("error %v, want %v", err, errOvertaken)
	}
}

func TestPortThatHasGoneGetsNoLease(t *testing.T) {
	m, env, p := newMoves(t, "old")
	delete(m.ports, p.Index)
	m.Admitted = func(context.Context, uint64) error { return nil }
	m.claim(t.Context(), claim{port: p, sender: &sender{mac: movedMAC}, place: m.locate(env.Store.Snapshot(), "pods", movedMAC)})
	if at := m.locate(env.Store.Snapshot(), "pods", movedMAC); at.node != "old" {
		t.Errorf("the lease is on %s", at.node)
	}
}

func TestRenewalLeavesLeaseWithItsPort(t *testing.T) {
	_, env, _ := newMoves(t, "")
	for name, c := range map[string]struct {
		before state.LeaseValue
		want   state.NodeID
	}{
		"behind a port":     {state.LeaseValue{Server: env.Self, OnPort: true}, env.Self},
		"physical":          {state.LeaseValue{Server: env.Self}, "renewer"},
		"its node has left": {state.LeaseValue{Server: "gone", OnPort: true}, "renewer"},
	} {
		l := state.LeaseValue{Server: "renewer"}
		if l.KeepPort(env.Store.Snapshot(), &c.before); l.Server != c.want || l.OnPort != (c.want == env.Self) {
			t.Errorf("%s: the lease is %+v", name, l)
		}
	}
}
