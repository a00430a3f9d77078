package network_test

import (
	"testing"

	"nodenet/api"
	"nodenet/daemon/controller/network"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

func TestUnreadableNetworkStays(t *testing.T) {
	env, ns := open(t)
	taken := add(t, ns, spec.Network{Name: "a"}).Prefix
	env.Put(ns.Copies(env.Store.Snapshot(), nil)...)
	env.Newer(state.ID{Class: state.Cluster, Kind: state.KindClusterNetwork, Key: "a"}, 6)
	ns = network.New(env.Env)
	if ops := ns.Copies(env.Store.Snapshot(), nil); len(ops) != 0 {
		t.Errorf("the node's copy changes: %+v", ops)
	}
	if _, err := ns.Add(t.Context(), spec.Network{Name: "a"}); fake.Code(err) != api.CodeExists {
		t.Errorf("adding it again: %v", err)
	}
	if got := add(t, ns, spec.Network{Name: "b"}).Prefix; got == taken {
		t.Errorf("another network gets its range, %s", got)
	}
}
