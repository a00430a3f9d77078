package aging

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/ipam"
	"nodenet/test/harness/bubble"
)

// isolate cuts one node off, or none.
func (c *cluster) isolate(alone *node) {
	for _, n := range c.nodes {
		n.side = 0
	}
	if alone != nil {
		alone.side = 1
	}
	c.see()
	c.settle()
}

// The roles move with each replacement. The same name and range are used again, as by `compose down` and `up`.
func TestNetworkAddWithAnyNodeDown(t *testing.T) {
	for _, size := range []int{2, 3, 5} {
		for _, prefix := range []string{"", "10.77.0.0/24"} {
			t.Run(fmt.Sprint(size, prefix), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					c := newCluster(t, size)
					for round := range 3 * size {
						for i := range size {
							c.addWithout(i, prefix)
						}
						c.replace(round%size, size > 2 && round%2 == 1)
						c.settle()
					}
				})
			})
		}
	}
}

// addWithout adds a network while a node is down, uses it on all nodes, and removes it.
func (c *cluster) addWithout(down int, prefix string) {
	c.isolate(c.nodes[down])
	others := slices.Delete(slices.Clone(c.nodes), down, down+1)
	others[0].addNetwork("shop", prefix)
	ids := map[*node]string{}
	for _, n := range append(others, c.nodes[down]) {
		if n.side != 0 {
			c.isolate(nil)
		}
		ids[n], _ = n.attach("shop")
		c.sync()
	}
	c.wantConsistent()
	for n, id := range ids {
		n.detach(id)
	}
	c.sync()
	c.check(others[0].networks.Remove(c.t.Context(), "shop"))
	c.settle()
	if ring := ipam.Resolve(others[0].Store.Snapshot(), "shop", ringID); ring != nil {
		c.t.Fatalf("the ring outlives its network: %v", ring.Parts)
	}
}

func TestNetworkAddOnBothSides(t *testing.T) {
	for name, tc := range map[string]struct {
		names    [2]string
		prefix   string
		reported bool
	}{
		"two names":            {names: [2]string{"a", "b"}},
		"one name":             {names: [2]string{"a", "a"}, reported: true},
		"one name, one range":  {names: [2]string{"a", "a"}, prefix: "10.77.0.0/24", reported: true}, // the VNIs differ
		"two names, one range": {names: [2]string{"a", "b"}, prefix: "10.77.0.0/24", reported: true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newCluster(t, 2)
				c.isolate(c.nodes[0])
				for i, n := range c.nodes {
					n.addNetwork(tc.names[i], tc.prefix)
				}
				var addrs []netip.Addr
				for range 2 { // before and after the partition heals
					for i := range 60 {
						_, addr := c.nodes[i%2].attach(tc.names[i%2])
						addrs = append(addrs, addr)
					}
					c.isolate(nil)
				}
				wantUnique(t, addrs)
				list, err := c.nodes[0].space.ListConflicts(t.Context())
				if c.check(err); (len(list) > 0) != tc.reported {
					t.Errorf("conflicts: %+v", list)
				}
				if n := c.nodes[0].Store.Snapshot().View().NumEndpoints(); n != len(addrs) {
					t.Errorf("%d of %d workloads are in use", n, len(addrs))
				}
			})
		})
	}
}

func TestRepeatedNetworkAddCounts(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		c.nodes[0].addNetwork("shop", "")
		c.isolate(c.nodes[0])
		c.check(c.nodes[1].networks.Remove(t.Context(), "shop"))
		c.settle()
		c.nodes[0].addNetwork("shop", "")
		c.isolate(nil)
		for _, n := range c.nodes {
			if _, ok := n.Network(n.Store.Snapshot(), "shop"); !ok {
				t.Errorf("%s lacks the network that was added last", n.Config.Node.Name)
			}
		}
	})
}

func TestUndoneRemovalIsReported(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		c.nodes[0].addNetwork("shop", "")
		c.isolate(c.nodes[0])
		c.nodes[1].attach("shop")
		c.check(c.nodes[0].networks.Remove(t.Context(), "shop"))
		c.isolate(nil)
		list, err := c.nodes[0].space.ListConflicts(t.Context())
		if c.check(err); len(list) != 1 || !strings.Contains(list[0].What, "shop") {
			t.Errorf("conflicts: %+v", list)
		}
	})
}

// An earlier release may copy the networks again between `leave` and its exit.
func TestFormerMemberKeepsNoRing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		shop, leaver := c.nodes[0].addNetwork("shop", ""), c.nodes[2]
		leaver.space.Goodbye = func(ctx context.Context) error {
			_, err := leaver.Store.Write(ctx, func(*state.Snapshot) ([]state.Op, error) {
				return []state.Op{state.Put(state.Owner, state.KindNetwork, "shop", *shop)}, nil
			})
			return err
		}
		c.replace(2, false)
		c.check(c.nodes[0].networks.Remove(t.Context(), "shop"))
		c.settle()
		if ring := ipam.Resolve(c.nodes[0].Store.Snapshot(), "shop", ringID); ring != nil {
			t.Errorf("the ring of the removed network remains: %+v", ring.Parts)
		}
	})
}

func TestLeavingNodeCopiesNoNetwork(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		c.nodes[0].addNetwork("shop", "")
		leaver := c.nodes[1]
		c.leave(leaver)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		c.check(leaver.networks.Run(ctx))
		if _, ok := leaver.Network(leaver.Store.Snapshot(), "shop"); ok {
			t.Error("the node has the network again after it left")
		}
	})
}
