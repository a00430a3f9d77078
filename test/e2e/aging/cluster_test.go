// Package aging runs years of a cluster in virtual time: real stores and controllers, without sockets or a kernel.
package aging

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/controller/declare"
	"nodenet/daemon/controller/members"
	"nodenet/daemon/controller/network"
	"nodenet/daemon/controller/space"
	"nodenet/gossip/identity"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/spec"
)

const (
	ringID = "ring"
	day    = 24 * time.Hour
)

type cluster struct {
	t      *testing.T
	dir    string
	nodes  []*node
	serial int
}

type node struct {
	controller.Env

	c        *cluster
	side     int // nodes reach those on the same side
	alloc    *ipam.Allocator
	space    *space.Space
	networks *network.Networks
	members  *members.Members
}

func newCluster(t *testing.T, size int) *cluster {
	c := &cluster{t: t, dir: t.TempDir()}
	t.Cleanup(c.close)
	for i := range size {
		c.join(i)
	}
	c.settle()
	return c
}

func (c *cluster) close() {
	for _, n := range c.nodes {
		n.close()
	}
	c.nodes = nil
}

func (n *node) close() {
	n.alloc.Close()
	n.c.check(n.Store.Close())
}

func (c *cluster) check(err error) {
	if err != nil {
		c.t.Helper()
		c.t.Fatal(err)
	}
}

// join adds a node at an index, with the name and address of those that were there before.
func (c *cluster) join(i int) *node {
	id, err := identity.New()
	c.check(err)
	store, err := state.NewStore(state.Options{Self: id.ID, Epoch: 1, TombstoneAge: day})
	c.check(err)
	cfg, err := config.Parse("", strings.NewReader(""), config.Env{Hostname: fmt.Sprint("node", i)})
	c.check(err)
	n := &node{c: c, alloc: ipam.NewAllocator(store)}
	n.Env = controller.Env{Self: id.ID, Store: store, Config: cfg, Log: slog.New(slog.DiscardHandler), Peers: n,
		RingID: func() string { return ringID }, Now: time.Now, Declared: make(chan struct{}),
		Wait: func(context.Context, uint64) error { return nil }}
	close(n.Declared)
	n.space = space.New(space.Options{Env: n.Env, Alloc: n.alloc, Dir: c.dir,
		SettlePeers: func(ctx context.Context, limit time.Duration) { n.members.SettlePeers(ctx, limit) },
		Goodbye:     func(context.Context) error { c.sync(); return nil }})
	n.networks = network.New(n.Env)
	n.members = members.New(members.Options{Env: n.Env, TombstoneAge: day, Gossip: func() members.Gossip { return inSync{} }})
	c.nodes = slices.Insert(c.nodes, i, n)
	c.sync()
	n.declare(i)
	c.see()
	c.sync()
	return n
}

func (n *node) declare(i int) {
	self := state.Node{Name: n.Config.Node.Name, Advertise: netip.AddrFrom4([4]byte{192, 0, 2, byte(i + 1)}),
		Features: state.Features()}
	n.write(func(sn *state.Snapshot) ([]state.Op, error) {
		return append(declare.RecordsOf(n.Config, self).Ops(sn, n.Self),
			ipam.Bootstrap(sn, n.Self, ringID, ipam.Specs(n.Config.ServiceRange, n.Config.Networks...))...), nil
	})
	n.copyNetworks()
}

func (n *node) copyNetworks() {
	n.write(func(sn *state.Snapshot) ([]state.Op, error) {
		return n.networks.Copies(sn, declare.RecordsOf(n.Config, state.Node{})[state.KindNetwork]), nil
	})
}

func (n *node) write(fn func(*state.Snapshot) ([]state.Op, error)) {
	_, err := n.space.Write(n.c.t.Context(), fn)
	n.c.check(err)
}

// Call implements controller.Peers.
func (n *node) Call(ctx context.Context, to state.NodeID, method string, req []byte) ([]byte, error) {
	o := n.c.byID(to)
	if o == nil || o.side != n.side {
		return nil, errors.New("not connected")
	}
	if method == "node.forget" { // it waits for equal rings
		o.pull(n)
	}
	handlers := o.space.Handlers()
	maps.Copy(handlers, o.networks.Handlers())
	maps.Copy(handlers, o.members.Handlers())
	return handlers[method](ctx, n.Self, req)
}

// Synced implements controller.Peers.
func (n *node) Synced() <-chan struct{} { return n.Declared }

// inSync is the gossip of a node that has just synced with all others.
type inSync struct{ members.Gossip }

func (inSync) Extent() state.HLC { return state.HLCAt(time.Now().Add(-time.Second)) }

func (c *cluster) byID(id state.NodeID) *node {
	if i := slices.IndexFunc(c.nodes, func(n *node) bool { return n.Self == id }); i >= 0 {
		return c.nodes[i]
	}
	return nil
}

// see updates the liveness tables.
func (c *cluster) see() {
	for _, n := range c.nodes {
		live := map[state.NodeID]state.Live{}
		for _, o := range c.nodes {
			live[o.Self] = state.Live{State: state.Dead}
			if o.side == n.side {
				live[o.Self] = state.Live{State: state.Alive, Serving: true}
			}
		}
		n.Store.SetLiveness(live)
	}
}

// pull merges what another node has.
func (n *node) pull(from *node) {
	theirs, ours := from.Store.Snapshot(), n.Store.Snapshot()
	for _, h := range theirs.Heads() {
		if mark := ours.Head(h.Owner).Mark; mark.Compare(h.Mark) < 0 {
			_, err := n.Store.MergeDelta(theirs.Delta(h.Owner, mark, 0))
			n.c.check(err)
		}
	}
	var recs []state.Record
	sums := ours.Buckets()
	for i, sum := range theirs.Buckets() {
		if sum != sums[i] {
			recs = append(recs, theirs.Bucket(i)...)
		}
	}
	_, err := n.Store.Merge(recs, false)
	n.c.check(err)
	if h := theirs.Horizon().Before; h > ours.Horizon().Before {
		_, err = n.Store.RaiseHorizon(h)
		n.c.check(err)
	}
}

func (c *cluster) sync() {
	for _, a := range c.nodes {
		for _, b := range c.nodes {
			if a != b && a.side == b.side {
				a.pull(b)
			}
		}
	}
}

// settle runs the periodic work of half a minute.
func (c *cluster) settle() {
	for range 3 {
		time.Sleep(10 * time.Second)
		c.sync()
		for _, n := range c.nodes {
			n.copyNetworks()
			c.check(errors.Join(n.space.Yield(c.t.Context()), n.space.Appoint(c.t.Context()), n.space.Compact(c.t.Context())))
		}
	}
	c.sync()
}

// pass lets time pass, and runs the collectors.
func (c *cluster) pass(d time.Duration) {
	c.sync()
	time.Sleep(d)
	for _, n := range c.nodes {
		_, err := n.Store.Collect(time.Now().Add(-day))
		c.check(errors.Join(err, n.members.Collect(c.t.Context())))
		n.write(func(sn *state.Snapshot) ([]state.Op, error) { return n.alloc.CloseBlocks(sn, n.Self, time.Now()), nil })
		n.write(func(sn *state.Snapshot) ([]state.Op, error) { return n.alloc.Expire(sn, n.Self, time.Now()), nil })
	}
	c.settle()
}

// replace puts a new node in the place of one that leaves, or that dies and is forgotten by its name.
func (c *cluster) replace(i int, dies bool) *node {
	old := c.nodes[i]
	if !dies {
		for e := range state.Of[state.Endpoint](old.Store.Snapshot(), old.Self) {
			old.detach(e.ID)
		}
		c.leave(old)
	}
	c.sync()
	old.close()
	c.nodes = slices.Delete(c.nodes, i, i+1)
	c.see()
	if dies {
		_, err := c.nodes[i%len(c.nodes)].space.Forget(c.t.Context(), api.ForgetRequest{Node: old.Config.Node.Name})
		c.check(err)
		time.Sleep(ipam.DefaultQuarantine)
	}
	return c.join(i)
}

func (n *node) attach(network string) (id string, addr netip.Addr) {
	n.c.serial++
	id = fmt.Sprintf("w%08d", n.c.serial)
	n.write(func(sn *state.Snapshot) ([]state.Op, error) {
		nw, ok := n.Network(sn, network)
		if !ok {
			return nil, fmt.Errorf("%s has no network %s", n.Config.Node.Name, network)
		}
		g, ops, err := n.alloc.Allocate(sn, n.Self, ipam.Request{Network: *nw, RingID: ringID, ID: id, Now: time.Now()})
		addr = g.Addr
		return append(ops, state.Put(state.Owner, state.KindEndpoint, id, state.Endpoint{ID: id, Name: id, Network: network,
			Namespace: "default", Addrs: []netip.Addr{addr}, Kind: state.EndpointCNI, Ready: true,
			Labels: map[string]string{"job": id}})), err
	})
	return id, addr
}

func (n *node) detach(id string) {
	n.write(func(sn *state.Snapshot) ([]state.Op, error) { return n.alloc.Release(sn, n.Self, id, time.Now()), nil })
}

// serve gives a service a new VIP and node port from this node's ranges.
func (n *node) serve(name string) {
	n.write(func(sn *state.Snapshot) ([]state.Op, error) {
		pick, r := ipam.NewPicker(sn, n.Self, ringID), n.Config.ServiceRange
		addr, err := pick.VIP(r.Prefix, []netip.Addr{r.DNS}, netip.Addr{})
		if err != nil {
			return nil, err
		}
		port, err := pick.NodePort(r.NodePorts.First, r.NodePorts.Last, 0)
		vip := state.VIP{Addr: addr, NodePorts: map[string]uint16{"80/tcp": port}}
		return []state.Op{state.Put(state.Cluster, state.KindVIP, "default/"+name, vip)}, err
	})
}

func (n *node) addNetwork(name, prefix string) *spec.Network {
	nw := spec.Network{Name: name}
	if prefix != "" {
		nw.Prefix = netip.MustParsePrefix(prefix)
	}
	made, err := n.networks.Add(n.c.t.Context(), nw)
	n.c.check(err)
	n.c.settle()
	return made
}

// leave lets a node leave the cluster.
func (c *cluster) leave(n *node) {
	c.t.Helper()
	_, err := n.space.Leave(c.t.Context())
	c.check(err)
}
