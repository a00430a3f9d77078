package members

import (
	"context"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// mirror is a cluster in which one node responds for all peers.
type mirror struct {
	fake.NoPeers
	node *Members
}

func (p mirror) Call(ctx context.Context, to state.NodeID, method string, req []byte) ([]byte, error) {
	return p.node.Handlers()[method](ctx, to, req)
}

func TestCompare(t *testing.T) {
	env, other := fake.New(t), fake.New(t) // their rings differ, and do not count
	m := New(Options{Env: env.Env})
	env.Peer(state.Node{Name: "node2"}, env.Config)
	if current, warning := m.Compare(t.Context()); current || !strings.Contains(warning, "1 of 2 nodes") {
		t.Errorf("with a silent peer: current %t, %q", current, warning)
	}
	m.Peers = mirror{node: New(Options{Env: other.Env})}
	if current, warning := m.Compare(t.Context()); !current || warning != "" {
		t.Errorf("with equal objects: current %t, %q", current, warning)
	}
	other.Put(state.Put(state.Cluster, state.KindName, "a CNAME", spec.Name{Name: "a", Type: "CNAME", Target: "b"}))
	if current, warning := m.Compare(t.Context()); current || warning != "" {
		t.Errorf("with a change that has not arrived: current %t, %q", current, warning)
	}
}

func TestQuorumCountsDeadNodes(t *testing.T) {
	env := fake.New(t)
	m := New(Options{Env: env.Env})
	m.Peers = mirror{node: m}
	progress := func(q api.Quorum) api.Progress {
		return m.progress(t.Context(), env.Store.Snapshot(), goal{converged: true, quorum: q}, map[state.NodeID]bool{})
	}
	env.Other("node2")
	if p := progress(""); !p.Done || p.Warning == "" || m.Isolated() == "" || progress(api.QuorumMajority).Done {
		t.Errorf("one of two nodes: %+v, %+v", p, progress(api.QuorumMajority))
	}
	env.Peer(state.Node{Name: "node3"}, env.Config)
	if p := progress(api.QuorumMajority); !p.Done || m.Isolated() != "" {
		t.Errorf("two of three nodes are no majority: %+v", p)
	}
	if p := progress(api.QuorumAll); p.Done || !strings.Contains(p.String(), "waiting for node2 (not alive)") {
		t.Errorf("two of three nodes are all: %+v", p)
	}
}
