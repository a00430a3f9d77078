package upgrade

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// These are about a node that has gone back to an older version, or that meets records of a newer one.

func TestUnreadablePortOutlivesTheStart(t *testing.T) {
	env := fake.New(t)
	p := spec.Publish{Protocol: "tcp", HostPort: 8080, Target: netip.MustParseAddr("10.244.0.2"), Port: 80, Source: spec.FromCommand}
	env.Put(state.Put(state.Owner, state.KindPublish, p.Key(), p))
	env.Newer(env.Own(state.KindPublish, p.Key()), 2)
	env.Declare(env.Config)
	if !env.Store.Snapshot().Has(env.Own(state.KindPublish, p.Key())) {
		t.Error("the published port was deleted")
	}
}

func TestUnreadableWorkloadKeepsItsAddress(t *testing.T) {
	env := fake.New(t)
	pods := spec.Network{Name: "pods", Prefix: netip.MustParsePrefix("10.244.0.0/16")}
	pods.Complete()
	cfg := *env.Config
	cfg.Networks = []spec.Network{pods}
	env.Declare(&cfg)
	allocate := func(id string, want netip.Addr) (ipam.Grant, error) {
		a := ipam.NewAllocator(env.Store)
		defer a.Close()
		g, ops, err := a.Allocate(env.Store.Snapshot(), env.Self, ipam.Request{Network: pods, RingID: env.RingID(), ID: id,
			Want: want, Now: time.Now()})
		env.Put(ops...)
		return g, err
	}
	first, err := allocate("first", netip.Addr{})
	must(t, err)
	env.Endpoint(state.Endpoint{ID: "first", Addrs: []netip.Addr{first.Addr}})
	env.Newer(env.Own(state.KindEndpoint, "first"), 16)
	if second, err := allocate("second", first.Addr); err == nil {
		t.Errorf("%s is given out twice", second.Addr)
	}
}

func TestUnreadableNodeStaysAMember(t *testing.T) {
	env := fake.New(t)
	other := env.Other("node2")
	env.Newer(state.SelfID(other), 2)
	if members, _ := env.Store.Snapshot().Members(); !slices.Contains(members, other) {
		t.Error("tombstones would be collected without it")
	}
	env.Put(state.Put(state.Cluster, state.KindEvicted, string(other), state.Evicted{By: env.Self}))
	env.Newer(state.EvictedID(other), 3)
	if !env.Store.Snapshot().Gone().Node(other) {
		t.Error("its eviction no longer counts")
	}
}
