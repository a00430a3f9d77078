package aging

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/test/harness/bubble"
)

var (
	rounds      = flag.Int("rounds", 200, "how many nodes are replaced, and how many networks are added and removed")
	attachments = flag.Int("attachments", 50, "how many workloads start and end in each round")
)

// fill gives a node its content: ten workloads and two services.
func (n *node) fill() {
	for range 10 {
		n.attach("pods")
	}
	n.serve(n.Config.Node.Name + "-a")
	n.serve(n.Config.Node.Name + "-b")
}

func filled(t *testing.T) *cluster {
	c := newCluster(t, 5)
	for _, n := range c.nodes {
		n.fill()
		c.sync()
	}
	return c
}

// wear replaces nodes, and adds and removes networks and workloads. The last node stays, so that its memory ages.
func (c *cluster) wear(rounds int) {
	random := rand.New(rand.NewPCG(1, 2))
	for round := range rounds {
		c.replace(random.IntN(len(c.nodes)-1), round%3 == 2).fill()
		name := fmt.Sprint("job", round)
		c.nodes[random.IntN(len(c.nodes))].addNetwork(name, "")
		for i := range *attachments {
			n := c.nodes[i%len(c.nodes)]
			id, _ := n.attach([]string{name, "pods"}[i%2])
			n.detach(id)
		}
		c.sync()
		c.check(c.nodes[0].networks.Remove(c.t.Context(), name))
		c.pass(12 * time.Hour)
	}
}

// footprint is that of one node.
type footprint struct{ state, memory, ranges, heads int }

// measure lets all retention times pass, checks the cluster, and ends it.
func (c *cluster) measure() (f footprint) {
	for range 40 {
		c.pass(day)
	}
	c.wantConsistent()
	veteran := len(c.nodes) - 1
	f = stored(c, c.nodes[veteran].Store.Snapshot())
	for _, n := range c.nodes[:veteran] {
		n.close()
	}
	c.nodes = slices.Delete(c.nodes, 0, veteran)
	before := heap()
	c.close()
	f.memory = before - heap()
	return f
}

func stored(c *cluster, sn *state.Snapshot) (f footprint) {
	var recs []state.Record
	for i := range state.NumBuckets {
		recs = append(recs, sn.Bucket(i)...)
	}
	for _, h := range sn.Heads() {
		recs = append(recs, sn.Part(h.Owner, state.Mark{}, 0, true).Records...)
	}
	b, err := state.Encode(recs)
	c.check(err)
	ranges := slices.DeleteFunc(recs, func(r state.Record) bool { return r.ID.Class != state.Ring })
	return footprint{state: len(b), ranges: len(ranges), heads: len(sn.Heads())}
}

func heap() int {
	synctest.Wait()
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

// wantConsistent checks that the replicas are equal, and that no address is lost or used twice.
func (c *cluster) wantConsistent() {
	c.t.Helper()
	first := c.nodes[0].Store.Snapshot()
	for _, n := range c.nodes {
		sn := n.Store.Snapshot()
		if conflicts := n.space.Conflicts(sn, sn.View()); len(conflicts) > 0 || sn.Buckets() != first.Buckets() {
			c.t.Errorf("%s differs from the first node, or has conflicts: %v", n.Config.Node.Name, conflicts)
		}
	}
	cfg := c.nodes[0].Config
	for _, s := range ipam.Specs(cfg.ServiceRange, cfg.Networks...) {
		var owned uint64
		for _, n := range c.nodes {
			for _, p := range ipam.Resolve(n.Store.Snapshot(), s.Ring, ringID).Owned(n.Self) {
				owned += ipam.Size(p)
			}
		}
		if owned != ipam.Size(s.Prefix) {
			c.t.Errorf("the members own %d addresses of %s, want %d", owned, s.Ring, ipam.Size(s.Prefix))
		}
	}
	var addrs []netip.Addr
	for _, v := range state.All[state.VIP](first) {
		addrs = append(addrs, v.Addr, ipam.PortAddr(v.NodePorts["80/tcp"]))
	}
	for _, e := range state.All[state.Endpoint](first) {
		addrs = append(addrs, e.Addrs...)
	}
	wantUnique(c.t, addrs)
}

func wantUnique(t *testing.T, addrs []netip.Addr) {
	t.Helper()
	slices.SortFunc(addrs, netip.Addr.Compare)
	if len(slices.Compact(slices.Clone(addrs))) != len(addrs) {
		t.Errorf("an address is used twice: %v", addrs)
	}
}

func wantLikeNew(t *testing.T, c *cluster) {
	t.Helper()
	aged, fresh := c.measure(), filled(t).measure()
	t.Logf("new %+v, aged %+v", fresh, aged)
	if aged.state > 2*fresh.state || aged.memory > 2*fresh.memory || aged.heads != fresh.heads {
		t.Error("the aged cluster needs more than twice the bytes of a new one, or keeps former members")
	}
}

func TestClusterDoesNotAge(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := filled(t)
		c.wear(*rounds)
		t.Logf("before the retention times have passed: %+v", stored(c, c.nodes[0].Store.Snapshot()))
		wantLikeNew(t, c)
	})
}

// The heir needs more records than one message holds.
func TestLeaveWithManyServices(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		c.nodes[0].write(func(*state.Snapshot) (ops []state.Op, _ error) {
			for i := range 5000 {
				vip := state.VIP{Addr: netip.AddrFrom4([4]byte{10, 97, byte(i >> 8), byte(i)})}
				ops = append(ops, state.Put(state.Cluster, state.KindVIP, fmt.Sprint("default/s", i), vip))
			}
			return ops, nil
		})
		c.replace(0, false)
		ring := ipam.Resolve(c.nodes[1].Store.Snapshot(), state.RingServices, ringID)
		if !ring.Owns(c.nodes[1].Self, c.nodes[1].Config.ServiceRange.Prefix) {
			t.Errorf("the heir does not own the service range: %v", ring.Parts)
		}
	})
}

// No node gives its ranges to one that is leaving too.
func TestNodesLeaveTogether(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newCluster(t, 6)
		for _, n := range c.nodes {
			n.serve(n.Config.Node.Name)
			n.space.Goodbye = func(context.Context) error { return nil } // the others still count it as alive
		}
		c.sync()
		for _, n := range c.nodes[:5] {
			c.leave(n)
		}
		c.sync()
		for _, n := range c.nodes[:5] {
			n.close()
		}
		c.nodes = c.nodes[5:]
		c.wantConsistent()
	})
}
