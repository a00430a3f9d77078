// Package hosts crosses set-ups of a host with the ways of a packet. In each cell packets arrive, or `status` is red,
// names the cause, and prints a fix that works.
//
//	outside 203.0.113.10 ── router ──┬── node1 192.168.1.11: workloads client and near
//	                                 └── node2 192.168.1.12: workload far
//
// A set-up is a file with one test that calls cross. The ways are in ways_test.go, the verdict in verdict_test.go.
package hosts

import (
	"flag"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"testing"

	"nodenet/test/harness/scenario"
)

var (
	part = flag.String("part", "seeded", "seeded: one lab for each set-up; table: both orders on vxlan, and one "+
		"other network; all: both orders on all networks")
	seed = flag.Uint64("seed", 1, "chooses the orders and networks of a part")
)

func TestMain(m *testing.M) { scenario.Main(m) }

// setup is what another program, or an administrator, does to a host. Only start is needed.
type setup struct {
	// debian gives the nodes the programs of .ci/hosts. Without it commands are those of the machine.
	debian bool
	// networks names those on which the set-up can exist; nil: all.
	networks []string
	// nodefile has more blocks for the Nodefiles.
	nodefile string
	// start makes the set-up, before nodenet's first start or after all ways work. It may add to
	// hosts.entries, and says with hosts.keeps and hosts.blocks what the other program must go on doing.
	start func(*hosts)
	// cause is a pattern for the errors in `status` whose fix the test applies. Empty: all works without help.
	cause string
	// then are later events, such as a reload, or further checks. After each one all ways must work again.
	then []func(*hosts)
}

// order tells when a set-up is made.
type order string

const (
	before order = "before" // nodenet's first start
	after  order = "after"
)

// network is a kind of network for the workloads.
type network struct {
	name, overlay string
	encrypt       bool
}

const (
	vxlan = "vxlan"
	lan   = "lan" // on the bridge vmbr0, which has the host's address
)

var networks = []network{
	{name: vxlan, overlay: "vxlan"},
	{name: "routes", overlay: "routes"},
	{name: "ethernet", overlay: "ethernet"},
	{name: lan, overlay: "vxlan"},
	{name: "encrypted", overlay: "vxlan", encrypt: true},
}

// column is one lab of a set-up.
type column struct {
	network network
	order   order
}

// columns returns the labs of a part. The choice for one set-up does not depend on the others.
func columns(t *testing.T, u setup) []column {
	var onVXLAN, others []column
	for _, n := range networks {
		switch both := []column{{n, before}, {n, after}}; {
		case u.networks != nil && !slices.Contains(u.networks, n.name):
		case n.name == vxlan:
			onVXLAN = both
		default:
			others = append(others, both...)
		}
	}
	name := fnv.New64()
	_, _ = name.Write([]byte(t.Name()))
	r := rand.New(rand.NewPCG(*seed, name.Sum64()))
	one := func(of []column) []column {
		if len(of) == 0 {
			return nil
		}
		return []column{of[r.IntN(len(of))]}
	}
	candidates := slices.Concat(one(onVXLAN), one(onVXLAN)) // vxlan in two cases of three
	other := one(others)
	switch *part {
	case "all":
		return slices.Concat(onVXLAN, others)
	case "table":
		return slices.Concat(onVXLAN, other)
	case "seeded": // one of the table's
		return one(slices.Concat(candidates, other))
	}
	t.Fatalf("-part %s: want seeded, table or all", *part)
	return nil
}

// cross runs the labs of a set-up, as subtests such as vxlan-before.
func cross(t *testing.T, u setup) {
	for _, c := range columns(t, u) {
		t.Run(fmt.Sprintf("%s-%s", c.network.name, c.order), func(t *testing.T) {
			h := newHosts(t, u, c)
			if c.order == before {
				u.start(h)
				h.eventually("the set-up works without nodenet", func() []string { return try(h.others) })
			}
			h.startNodenet()
			h.deploy()
			h.judge()
			if c.order == after {
				t.Log("the set-up is made")
				u.start(h)
				h.judge()
			}
			for i, event := range u.then {
				t.Logf("event %d", i+1)
				event(h)
				h.judge()
			}
		})
	}
}
