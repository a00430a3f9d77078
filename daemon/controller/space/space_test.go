package space

import (
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

func newSpace(t *testing.T) (*fake.Env, *Space) {
	t.Helper()
	env := fake.New(t)
	alloc := ipam.NewAllocator(env.Store)
	t.Cleanup(alloc.Close)
	return env, New(Options{Env: env.Env, Alloc: alloc, Dir: env.Dir})
}

func TestForgetNeedsAMajority(t *testing.T) {
	env, sp := newSpace(t)
	id := env.Other("node2")
	q := api.ForgetRequest{Node: "node2"}
	ctx := t.Context()
	if _, err := sp.Forget(ctx, api.ForgetRequest{Node: "node9"}); fake.Code(err) != api.CodeNotFound {
		t.Errorf("an unknown node: %v", err)
	}
	if _, err := sp.Forget(ctx, api.ForgetRequest{Node: "node1"}); fake.Code(err) != api.CodeInvalid {
		t.Errorf("this node itself: %v", err)
	}
	env.Store.SetLiveness(map[state.NodeID]state.Live{id: {State: state.Alive}})
	q.Force = true
	if _, err := sp.Forget(ctx, q); fake.Code(err) != api.CodeInvalid || !strings.Contains(err.Error(), "is alive") {
		t.Errorf("a node that is alive: %v", err)
	}
	env.Store.SetLiveness(map[state.NodeID]state.Live{id: {State: state.Dead}})
	q.Force = false
	if _, err := sp.Forget(ctx, q); fake.Code(err) != api.CodeNotReady || !strings.Contains(err.Error(), "1 of 2 nodes agree (node1)") {
		t.Errorf("without a majority: %v", err)
	}
	q.Force = true
	f, err := sp.Forget(ctx, q)
	if err != nil {
		t.Fatal(err)
	}
	if f.ID != string(id) || f.Known != 2 || len(f.Warnings) != 1 || len(f.Ranges) != 1 || f.Ranges[0] != "pods 10.244.128.0/17" || f.Quarantine <= spec.TimeOf(time.Now().Add(9*time.Minute)) {
		t.Errorf("forgot %+v", f)
	}
	if v := env.Store.Snapshot().View(); len(v.Nodes) != 1 || v.NumEndpoints() != 0 {
		t.Errorf("still seen: %+v", v.Nodes)
	}
	rings, err := sp.Rings(ctx)
	if err != nil || rings[0].Name != "pods" || len(rings[0].Parts) != 2 || rings[0].Parts[1].Owner != "node1" || rings[0].Parts[1].Quarantine != f.Quarantine || rings[len(rings)-1].Ports != (spec.PortRange{First: 30000, Last: 32767}) {
		t.Errorf("rings %+v, %v", rings, err)
	}
	e, err := sp.Explain(ctx, url.Values{"addr": {"10.244.128.2"}})
	if err != nil || e.TakenFrom != "node2" || !strings.HasPrefix(e.Free, "not available before") {
		t.Errorf("explained as %+v, %v", e, err)
	}
	list, err := sp.ListConflicts(ctx)
	if err != nil || len(list) != 1 || !strings.Contains(list[0].Detail, "by force") {
		t.Errorf("conflicts %+v, %v", list, err)
	}
	if again, err := sp.Forget(ctx, q); err != nil || len(again.Ranges) != 0 {
		t.Errorf("forgotten again: %+v, %v", again, err)
	}
}

// A daemon that stopped between a takeover and its confirmation completes it.
func TestInterruptedTakeoverIsConfirmed(t *testing.T) {
	env, sp := newSpace(t)
	id := env.Other("node2")
	ctx, force := t.Context(), api.ForgetRequest{Force: true}
	v, err := sp.claim(ctx, id, forgetForce)
	if err != nil {
		t.Fatal(err)
	}
	if ops, _, err := sp.takeOver(ctx, id, "node2", force, v); err != nil || len(ops) == 0 {
		t.Fatalf("took over %v, %v", ops, err)
	}
	if got := ipam.Unconfirmed(env.Store.Snapshot(), sp.Self, sp.RingID()); len(got) == 0 {
		t.Fatal("nothing is unconfirmed")
	}
	sp.confirmLate(ctx)
	if got := ipam.Unconfirmed(env.Store.Snapshot(), sp.Self, sp.RingID()); len(got) > 0 {
		t.Errorf("still unconfirmed: %v", got)
	}
}

// A node that hears that it was forgotten goes on under an epoch that counts,
// with the part of its space that is still its own.
func TestForgottenNodeJoinsAgain(t *testing.T) {
	env, sp := newSpace(t)
	id := env.Other("node2")
	env.Put(
		state.Put(state.Owner, state.KindBlock, "pods/10.244.0.0/24", state.Block{Network: "pods", Prefix: netip.MustParsePrefix("10.244.0.0/24")}),
		state.Put(state.Owner, state.KindBlock, "pods/10.244.1.0/24", state.Block{Network: "pods", Prefix: netip.MustParsePrefix("10.244.1.0/24")}),
		state.Put(state.Owner, state.KindEndpoint, "kept", state.Endpoint{ID: "kept", Network: "pods", Addrs: []netip.Addr{netip.MustParseAddr("10.244.0.2")}, Ready: true}),
		state.Put(state.Owner, state.KindEndpoint, "lost", state.Endpoint{ID: "lost", Network: "pods", Addrs: []netip.Addr{netip.MustParseAddr("10.244.1.2")}, Ready: true}))
	// node2 took one block over, and not the other.
	r := state.Range{Ring: "pods", RingID: env.RingID(), Prefix: netip.MustParsePrefix("10.244.1.0/24"), Owner: id, From: env.Self}
	take := state.Put(state.Ring, state.KindRing, ipam.RangeKey(r), r)
	take.Gen = 1_000_001
	epoch := env.Store.Epoch()
	env.Put(take, state.Put(state.Cluster, state.KindForgotten, string(env.Self), state.Forgotten{By: id, Epoch: epoch, Name: "node1"}))
	if err := sp.Yield(t.Context()); err != nil {
		t.Fatal(err)
	}
	if env.Store.Epoch() <= epoch {
		t.Errorf("epoch %d, want one above %d", env.Store.Epoch(), epoch)
	}
	sn := env.Store.Snapshot()
	at := func(k state.Kind, key string) (state.Record, bool) {
		rec, ok := sn.Get(state.ID{Class: state.Owner, Kind: k, Owner: env.Self, Key: key})
		return rec, ok && !rec.Deleted
	}
	for _, x := range []struct {
		kind state.Kind
		key  string
	}{{state.KindNode, "self"}, {state.KindBlock, "pods/10.244.0.0/24"}, {state.KindEndpoint, "kept"}, {state.KindEndpoint, "lost"}} {
		if rec, ok := at(x.kind, x.key); !ok || rec.Version.Epoch <= epoch {
			t.Errorf("%s %s counts for nobody: %v, epoch %d", x.kind, x.key, ok, rec.Version.Epoch)
		}
	}
	if _, ok := at(state.KindBlock, "pods/10.244.1.0/24"); ok {
		t.Error("the lost block is still open")
	}
	kept, _ := at(state.KindEndpoint, "kept")
	lost, _ := at(state.KindEndpoint, "lost")
	if !kept.Val().(*state.Endpoint).Ready || lost.Val().(*state.Endpoint).Ready {
		t.Error("not the right endpoint is drained")
	}
	rev := sn.Rev()
	if err := sp.Yield(t.Context()); err != nil || env.Store.Snapshot().Rev() != rev {
		t.Errorf("obeys twice: %v", err)
	}
}

func TestReloadedNetworksHaveRings(t *testing.T) {
	env, sp := newSpace(t)
	cfg := *env.Config
	cfg.Networks = append(cfg.Networks[:len(cfg.Networks):len(cfg.Networks)],
		spec.Network{Name: "more", Prefix: netip.MustParsePrefix("10.40.0.0/16"), Block: 24, Overlay: "vxlan", TunnelID: 9, Port: 4789})
	env.Declare(&cfg)
	specs := sp.specs(env.Store.Snapshot())
	if !slices.ContainsFunc(specs, func(s ipam.Spec) bool { return s.Ring == "more" && s.Block == 24 }) {
		t.Errorf("no ring of a network that came with a reload: %+v", specs)
	}
}

// TestServiceRangeStays: the node says what to do when its Nodefile names another range
// for the services than the cluster has.
func TestServiceRangeStays(t *testing.T) {
	env, sp := newSpace(t)
	if got := sp.Conflicts(env.Store.Snapshot(), env.View()); len(got) != 0 {
		t.Errorf("conflicts %+v", got)
	}
	env.Config.ServiceRange.Prefix = netip.MustParsePrefix("10.120.0.0/16")
	got := sp.Conflicts(env.Store.Snapshot(), env.View())
	if len(got) != 1 || !strings.Contains(ConflictText(&got[0]), "write `services 10.96.0.0/12` in the Nodefile") {
		t.Errorf("conflicts %+v", got)
	}
}

func TestRemovedNetworkGetsNoBlock(t *testing.T) {
	for removed, want := range map[bool]int{false: 1, true: 0} {
		env, sp := newSpace(t)
		// The first call comes after openBlocks has listed the networks, and before it writes.
		sp.RingID = sync.OnceValue(func() string {
			if removed {
				env.Put(state.Del(state.Owner, state.KindNetwork, "pods"))
			}
			return env.RingID()
		})
		err := sp.openBlocks(t.Context())
		blocks := slices.Collect(state.Of[state.Block](env.Store.Snapshot(), env.Self))
		if err != nil || len(blocks) != want {
			t.Errorf("removed=%t: %d blocks, want %d: %v", removed, len(blocks), want, err)
		}
	}
}
