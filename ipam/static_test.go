package ipam

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
)

// smallNet has the smallest blocks, so most of its addresses are a block's own.
var smallNet = spec.Network{Name: "small", Prefix: pfx("172.20.0.0/24"), Block: 30, Overlay: spec.OverlayVXLAN}

// staticCluster is nodes that share smallNet. All but the last `older` ones have the feature.
type staticCluster struct {
	*cluster
	t *testing.T
}

func newStaticCluster(t *testing.T, nodes, older int) staticCluster {
	c := staticCluster{newCluster(t, nodes), t}
	t.Cleanup(c.close)
	for i, n := range c.nodes {
		c.write(n, func(sn *state.Snapshot) []state.Op {
			was, _ := state.Lookup[state.Node](sn, state.SelfID(n.id))
			self := *was
			if i < nodes-older {
				self.Features = state.Features()
			}
			return []state.Op{state.Put(state.Owner, state.KindNode, "self", self),
				state.Put(state.Owner, state.KindNetwork, smallNet.Name, smallNet)}
		})
	}
	found(t, c.nodes[0], NetworkSpec(smallNet))
	c.sync(t)
	return c
}

func (c staticCluster) write(n *simNode, ops func(*state.Snapshot) []state.Op) {
	c.t.Helper()
	if err := write(n.store, func(sn *state.Snapshot) ([]state.Op, error) { return ops(sn), nil }); err != nil {
		c.t.Fatal(err)
	}
}

// run starts a container as package space does. Only the records of requests and responses travel.
func (c staticCluster) run(n *simNode, name string, want netip.Addr) (g Grant, err error) {
	for range 12 {
		err = write(n.store, func(sn *state.Snapshot) (ops []state.Op, err error) {
			g, ops, err = n.alloc.Allocate(sn, n.id, Request{Network: smallNet, RingID: ringID, ID: name, Want: want,
				Container: true, Rest: -1})
			ep := state.Endpoint{ID: name, Network: smallNet.Name, Addrs: []netip.Addr{g.Addr}, Gateway: g.Gateway,
				PrefixLen: g.Prefix.Bits(), Kind: state.EndpointDocker, Ready: true}
			return append(ops, state.Put(state.Owner, state.KindEndpoint, name, ep)), err
		})
		if need, ok := errors.AsType[*NeedSpaceError](err); ok {
			err = Grow(context.Background(), n.store, n.id, ringID, NetworkSpec(smallNet), need.Want, c)
		} else if need, ok := errors.AsType[*NeedStaticError](err); ok {
			err = c.askStatic(n, need.StaticAsk)
		} else {
			return g, err
		}
		if err != nil {
			return g, err
		}
	}
	return g, errLost
}

func (c staticCluster) askStatic(n *simNode, q StaticAsk) error {
	id, _ := Assigner(n.store.Snapshot(), ringID, q)
	peer := c.byID[id]
	if !n.reaches(peer) {
		return errLost
	}
	send := func(from, to *simNode) error {
		sn := from.store.Snapshot()
		records := RingRecords(sn, q.Network, ringID)
		if r, ok := sn.Get(q.RecordID()); ok {
			records = append(records, r)
		}
		_, err := to.store.Merge(wire(records), true)
		return err
	}
	return errors.Join(send(n, peer), write(peer.store, func(sn *state.Snapshot) ([]state.Op, error) {
		return peer.alloc.Assign(sn, peer.id, ringID, smallNet, q, n.id, time.Now())
	}), send(peer, n))
}

func (c staticCluster) mustRun(n *simNode, name, want string) Grant {
	c.t.Helper()
	a, _ := netip.ParseAddr(want)
	g, err := c.run(n, name, a)
	if err != nil {
		c.t.Fatalf("%s: %v", name, err)
	}
	return g
}

func (c staticCluster) mustFail(n *simNode, want, text string) {
	c.t.Helper()
	if _, err := c.run(n, "refused", ip(want)); err == nil || !strings.Contains(err.Error(), text) {
		c.t.Fatalf("%s: got %v, want an error with %q", want, err, text)
	}
}

func (c staticCluster) remove(n *simNode, name string) {
	c.write(n, func(sn *state.Snapshot) []state.Op { return n.alloc.Release(sn, n.id, name, time.Now()) })
}

func TestStaticAddressesOfASmallNetwork(t *testing.T) {
	c := newStaticCluster(t, 2, 0)
	taken := map[netip.Addr]bool{}
	for i := range 6 {
		g := c.mustRun(c.nodes[i%2], fmt.Sprint("dynamic", i), "")
		taken[g.Addr] = true
		taken[g.Gateway] = true
	}
	if len(taken) != 8 {
		t.Fatalf("six containers on two nodes use %v", taken)
	}
	for a := ip("172.20.0.2"); a != ip("172.20.0.255"); a = a.Next() {
		if !taken[a] {
			c.mustRun(c.nodes[a.As4()[3]/3%2], a.String(), a.String())
		}
	}
	c.sync(t)
	for _, n := range c.nodes {
		if refusals := n.store.Snapshot().View().Refusals; len(refusals) > 0 {
			t.Errorf("refused: %v", refusals)
		}
	}
}

func TestStaticAddressMoves(t *testing.T) {
	c := newStaticCluster(t, 3, 0)
	owner, first, second := c.nodes[0], c.nodes[1], c.nodes[2]
	c.mustRun(first, "dns", "172.20.0.2")
	c.mustFail(second, "172.20.0.2", "held by endpoint dns on n1")
	c.mustFail(owner, "172.20.0.2", "held by endpoint dns on n1")
	if g := c.mustRun(owner, "dynamic", ""); g.Addr == ip("172.20.0.2") {
		t.Fatal("the owner of the range allocated a static address")
	}
	c.remove(first, "dns")
	c.mustRun(second, "dns", "172.20.0.2")

	t.Log("it starts again while the other nodes are down, and nobody else gets it then")
	c.remove(second, "dns")
	second.cut = true
	c.mustRun(second, "dns", "172.20.0.2")
	c.mustFail(first, "172.20.0.2", errLost.Error())
	second.cut = false

	t.Log("an unused address returns to its range")
	release := func() []state.Op {
		return ReleaseStatics(second.store.Snapshot(), second.id, ringID, time.Now().Add(time.Hour))
	}
	if ops := release(); len(ops) != 0 {
		t.Fatalf("released while in use: %v", ops)
	}
	c.remove(second, "dns")
	ops := release()
	c.write(second, func(*state.Snapshot) []state.Op { return ops })
	c.sync(t)
	if node, assigned := Assigner(first.store.Snapshot(), ringID, StaticAsk{Network: "small", Addr: ip("172.20.0.2")}); assigned {
		t.Fatalf("still assigned to %s", node)
	}
}

// docker/compose#11899: a container that started first took the static address of another.
func TestDynamicAllocationAvoidsCreatedContainers(t *testing.T) {
	c := newStaticCluster(t, 1, 0)
	n := c.nodes[0]
	c.write(n, func(sn *state.Snapshot) []state.Op {
		f := state.FixedAddr{Addr: ip("172.20.0.2")}
		return []state.Op{state.Put(state.Owner, state.KindFixedAddr, f.Key(), f)}
	})
	c.mustRun(n, "dynamic", "")
	c.mustRun(n, "static", "172.20.0.2")
}

func TestStaticAddressesAreUnique(t *testing.T) {
	for seed := range uint64(20) {
		c := newStaticCluster(t, 3, 0)
		random := rand.New(rand.NewPCG(seed, 0))
		holders := map[netip.Addr]*simNode{}
		names := map[netip.Addr]string{}
		for step := range 80 {
			n := c.nodes[random.IntN(3)]
			a := netip.AddrFrom4([4]byte{172, 20, 0, byte(2 + random.IntN(12))})
			switch action := random.IntN(10); {
			case action == 0:
				merge(t, c.nodes[(step+1)%3], c.nodes[step%3], func(int) bool { return random.IntN(2) == 0 }, 0)
			case action == 1:
				c.write(n, func(sn *state.Snapshot) []state.Op {
					return ReleaseStatics(sn, n.id, ringID, time.Now().Add(time.Hour))
				})
			case action < 5 && holders[a] != nil:
				c.remove(holders[a], names[a])
				delete(holders, a)
			default:
				if action == 9 {
					a = netip.Addr{}
				}
				name := fmt.Sprint("c", step)
				g, err := c.run(n, name, a)
				if err != nil {
					continue
				}
				if holders[g.Addr] != nil {
					t.Fatalf("seed %d: %s and %s both have %s", seed, names[g.Addr], name, g.Addr)
				}
				holders[g.Addr] = n
				names[g.Addr] = name
			}
		}
	}
}
