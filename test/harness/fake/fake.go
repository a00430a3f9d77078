// Package fake gives controllers the surroundings that they need in a test: real
// tables in memory, and nothing else of a node.
//
//	env := fake.New(t)
//	ports := publish.New(publish.Options{Env: env.Env})
package fake

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/controller/declare"
	"nodenet/gossip/identity"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
)

// Env is a node that has declared an empty Nodefile and owns all address space.
// Its commands return as soon as their records are written.
type Env struct {
	controller.Env
	Dir string // state directory with the node's key
	t   *testing.T
}

// New returns the surroundings of a controller of node1. Features take the place of those of this version.
func New(t *testing.T, features ...state.Feature) *Env {
	t.Helper()
	dir := t.TempDir()
	id, err := identity.Load(dir)
	if err != nil {
		t.Fatal(err)
	}
	store, err := state.NewStore(state.Options{Self: id.ID, Epoch: 1, Features: features})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	cfg, err := config.Parse("", strings.NewReader(""), config.Env{Hostname: "node1"})
	if err != nil {
		t.Fatal(err)
	}
	e := &Env{t: t, Dir: dir, Env: controller.Env{
		Self: id.ID, Store: store, Config: cfg, Log: slog.New(slog.DiscardHandler),
		Peers: NoPeers{}, RingID: func() string { return "ring" }, Now: time.Now, Declared: make(chan struct{}),
		Applied: func() uint64 { return math.MaxUint64 },
		Wait:    func(context.Context, uint64) error { return nil },
	}}
	e.Declare(e.Config)
	close(e.Declared)
	return e
}

// Declare makes the node's records equal to a Nodefile.
func (e *Env) Declare(cfg *config.Config) {
	e.t.Helper()
	_, err := e.Store.Write(e.t.Context(), func(sn *state.Snapshot) ([]state.Op, error) {
		node := state.Node{
			Name: "node1", Advertise: netip.MustParseAddr("127.0.0.1"), ServiceRange: cfg.ServiceRange.Prefix, ServiceRange6: cfg.ServiceRange.Prefix6,
		}
		ops := declare.RecordsOf(cfg, node).Ops(sn, e.Self)
		return append(ops, ipam.Bootstrap(sn, e.Self, e.RingID(), ipam.Specs(cfg.ServiceRange, cfg.Networks...))...), nil
	})
	if err != nil {
		e.t.Fatal(err)
	}
}

// Put writes records.
func (e *Env) Put(ops ...state.Op) {
	e.t.Helper()
	if _, err := e.Store.Write(e.t.Context(), func(*state.Snapshot) ([]state.Op, error) { return ops, nil }); err != nil {
		e.t.Fatal(err)
	}
}

// Endpoint writes an endpoint of this node in network pods.
func (e *Env) Endpoint(ep state.Endpoint) {
	e.t.Helper()
	ep.Network = "pods"
	e.Put(state.Put(state.Owner, state.KindEndpoint, ep.ID, ep))
}

// View is the newest one.
func (e *Env) View() *state.View { return e.Store.Snapshot().View() }

// Code returns the code of an error of the control API; empty: it has none.
func Code(err error) string {
	var e *api.Error
	if errors.As(err, &e) {
		return e.Code
	}
	return ""
}

// Web is service web.apps with port 80. vip may be empty.
func Web(vip string) spec.Service {
	s := spec.Service{Name: "web", Namespace: "apps", Ports: []spec.ServicePort{{Port: 80}}}
	if vip != "" {
		s.VIP = netip.MustParseAddr(vip)
	}
	return s
}

// NoPeers is a cluster whose other nodes cannot be reached.
type NoPeers struct{}

// Call implements controller.Peers.
func (NoPeers) Call(context.Context, state.NodeID, string, []byte) ([]byte, error) {
	return nil, errors.New("not connected")
}

// Synced implements controller.Peers.
func (NoPeers) Synced() <-chan struct{} { return nil }

// Peer writes the records of a living node with a Nodefile, and more of them.
func (e *Env) Peer(node state.Node, cfg *config.Config, more ...state.Op) state.NodeID {
	t := e.t
	t.Helper()
	id, err := identity.New()
	if err != nil {
		t.Fatal(err)
	}
	s, err := state.NewStore(state.Options{Self: id.ID, Epoch: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if _, err := s.Write(t.Context(), func(sn *state.Snapshot) ([]state.Op, error) {
		return append(declare.RecordsOf(cfg, node).Ops(sn, id.ID), more...), nil
	}); err != nil {
		t.Fatal(err)
	}
	if _, err := e.Store.MergeDelta(s.Snapshot().Delta(id.ID, state.Mark{}, 0)); err != nil {
		t.Fatal(err)
	}
	e.Store.SetLiveness(map[state.NodeID]state.Live{id.ID: {State: state.Alive, Since: time.Now()}})
	return id.ID
}

// Other writes what another node has told, which is dead now: its records, and a
// part of the pods that this node gave it.
func (e *Env) Other(name string) state.NodeID {
	t := e.t
	t.Helper()
	id, err := identity.New()
	if err != nil {
		t.Fatal(err)
	}
	s, err := state.NewStore(state.Options{Self: id.ID, Epoch: 3})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	ask := ipam.Ask{Spec: ipam.NetworkSpec(e.Config.Networks[0]), RingID: e.RingID(), To: id.ID}
	recs, err := ipam.ServeAsk(t.Context(), e.Store, e.Self, e.RingID(), ask)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Merge(slices.Clone(recs), true); err != nil {
		t.Fatal(err)
	}
	p := ipam.Resolve(s.Snapshot(), "pods", e.RingID()).Owned(id.ID)[0]
	block := netip.PrefixFrom(p.Addr(), 24)
	if _, err := s.Write(t.Context(), func(*state.Snapshot) ([]state.Op, error) {
		return []state.Op{
			state.Put(state.Owner, state.KindNode, "self", state.Node{Name: name, Advertise: netip.MustParseAddr("192.0.2.9")}),
			state.Put(state.Owner, state.KindBlock, "pods/"+block.String(), state.Block{Network: "pods", Prefix: block}),
			state.Put(state.Owner, state.KindEndpoint, "e", state.Endpoint{ID: "e", Network: "pods", Namespace: "apps", Name: "db", Addrs: []netip.Addr{block.Addr().Next().Next()}, Kind: state.EndpointCNI, Ready: true}),
		}, nil
	}); err != nil {
		t.Fatal(err)
	}
	if _, err := e.Store.MergeDelta(s.Snapshot().Delta(id.ID, state.Mark{}, 0)); err != nil {
		t.Fatal(err)
	}
	e.Store.SetLiveness(map[state.NodeID]state.Live{id.ID: {State: state.Dead, Since: time.Now()}})
	return id.ID
}
