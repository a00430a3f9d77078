package passon

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec"
)

var (
	epoch   = time.Unix(1e9, 0)
	address = netip.MustParsePrefix("192.0.2.200/32")
)

// input returns that of one node. Each letter is a node: c carries the address, n does not, d is a carrier that has
// just died, s has a stopped daemon, and r has just returned.
func input(nodes string, self int, method placement.Method) *Input {
	var v state.View
	for i, kind := range nodes {
		n := state.NodeView{ID: state.NodeID(fmt.Sprintf("%02d", i)), Self: i == self, State: state.Alive}
		n.Advertise, n.Features = netip.AddrFrom4([4]byte{10, 0, 0, byte(i)}), state.Features()
		if method == placement.ByARP {
			n.LANs = []state.LAN{{Addr: netip.PrefixFrom(netip.AddrFrom4([4]byte{192, 0, 2, byte(i + 1)}), 24)}}
		}
		if kind != 'n' {
			n.Carries = []netip.Prefix{address}
		}
		switch kind {
		case 'd':
			n.State, n.Since, n.Verdict.Standing = state.Dead, epoch.Add(-2*time.Second), state.Withdrawn
		case 's':
			n.State = state.Dead
		case 'r':
			n.Since = epoch.Add(-time.Second)
		}
		v.Nodes = append(v.Nodes, n)
	}
	v.Self = v.Nodes[self].ID
	web := &state.ServiceView{Service: spec.Service{Name: "web", Announce: method == placement.ByARP,
		Addresses: []netip.Addr{address.Addr()}}}
	return &Input{View: state.NewView(v, nil, []*state.ServiceView{web}), Devices: func(*state.View) string { return "" },
		Hop: func(n *state.NodeView, _ netip.Addr) Hop { return Hop{Via: n.Advertise} }}
}

// Whatever else each node believes, a segment reaches the carrier that all of them know, and does not loop.
func TestDifferentViews(t *testing.T) {
	const nodes = 3
	for beliefs := range 1 << (nodes * nodes) {
		for pair := range nodes * nodes {
			entry, owner := pair/nodes, pair%nodes
			at := func(self int) target {
				letters := make([]byte, nodes)
				for i := range letters {
					letters[i] = "nc"[beliefs>>(self*nodes+i)&1]
				}
				letters[owner] = 'c'
				return derive(input(string(letters), self, placement.ByStatic), epoch).targets[0]
			}
			path := []int{entry}
			for hop := at(entry).first; hop.Via.IsValid() && len(path) < maxHops; hop = at(path[len(path)-1]).next {
				path = append(path, int(hop.Via.As4()[3]))
			}
			if !slices.Contains(path, owner) || len(path) > 1+nodes {
				t.Fatalf("views %09b: a segment for node %d takes the path %v", beliefs, owner, path)
			}
		}
	}
}

func TestGraceTime(t *testing.T) {
	const waits, resets = "waits", "resets"
	for _, c := range []struct {
		name, nodes string
		method      placement.Method
		after       time.Duration
		want        string
	}{
		{"all is known", "ccc", placement.ByARP, 0, resets},
		{"a node has returned", "ccr", placement.ByARP, 0, waits},
		{"some time later", "ccr", placement.ByARP, grace, resets},
		{"static routes", "ccc", placement.ByStatic, 0, waits},
		{"a carrier has died", "ccd", placement.ByStatic, 0, resets},
		{"long ago", "ccd", placement.ByStatic, failoverTime, waits},
		{"cut off", "cdd", placement.ByStatic, 0, waits},
		{"half connected again", "crd", placement.ByStatic, 0, waits},
	} {
		if got := derive(input(c.nodes, 0, c.method), epoch.Add(c.after)).targets[0].unsure; got != (c.want == waits) {
			t.Errorf("%s: unsure is %v, but the node %s", c.name, got, c.want)
		}
	}
}

func TestSends(t *testing.T) {
	for nodes, want := range map[string]int{"nc": 2, "cn": 0, "nd": 0, "ns": 2} {
		got := 0
		for _, c := range derive(input(nodes, 0, placement.ByStatic), epoch).table(nft.V4, deviceIndex).Chains {
			for _, s := range slices.Concat(c.Rules...) {
				if _, ok := s.(nft.Duplicate); ok {
					got++
				}
			}
		}
		if got != want {
			t.Errorf("nodes %s: %d rules pass segments on, want %d", nodes, got, want)
		}
	}
}

func TestProblems(t *testing.T) {
	apart := input("cc", 0, placement.ByStatic)
	apart.Hop = func(*state.NodeView, netip.Addr) Hop { return Hop{} }
	crowd := input(string(slices.Repeat([]byte("c"), maxHops+1)), 0, placement.ByStatic)
	for fix, in := range map[string]*Input{"add a network with `overlay vxlan`": apart,
		"route the address to at most 16 nodes": crowd} {
		if got := derive(in, epoch).problems; len(got) != 1 || got[0].Fix != fix {
			t.Errorf("got %v, want the advice %q", got, fix)
		}
	}
}

// Node 0 has a fault, and node 1 has taken the address.
func TestDetours(t *testing.T) {
	const (
		relays   = "relays"
		watches  = "watches"
		stranded = "is stranded"
		resets   = "resets"
		passes   = "passes on"
	)
	role := func(in *Input) string {
		switch t := derive(in, epoch).targets[0]; {
		case t.holder.Via.IsValid():
			return relays
		case t.watched:
			return watches
		case t.stranded:
			return stranded
		case !t.first.Via.IsValid():
			return resets
		}
		return passes
	}
	for _, c := range []struct {
		name, nodes    string
		kind           state.FaultKind
		penalty        state.Penalty
		faulty, holder string
	}{
		{"no gateway", "cc", state.FaultGateway, state.PenaltyConfirmed, relays, watches},
		{"loss", "cc", state.FaultLoss, state.PenaltyConfirmed, relays, watches},
		{"the fault has just ended", "cc", state.FaultGateway, state.PenaltyFading, relays, passes},
		{"the quiet period", "cc", state.FaultGateway, state.PenaltyQuiet, passes, passes},
	} {
		for self, want := range []string{c.faulty, c.holder} {
			in := input(c.nodes, self, placement.ByARP)
			nodes := in.View.Nodes
			nodes[0].Fitness.Checks = []state.FitnessCheck{{Kind: c.kind, Penalty: c.penalty}}
			if got := role(in); got != want {
				t.Errorf("%s: node %d %s, want: it %s", c.name, self, got, want)
			}
		}
	}
}
