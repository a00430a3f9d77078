package lb

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"nodenet/internal/state"
	"nodenet/lb/nft"
)

// TestPruningKeepsVerdicts: the rules that the kernel gets treat every packet as the complete ones do.
func TestPruningKeepsVerdicts(t *testing.T) {
	t.Parallel()
	addrs := [...][]string{
		nft.V4: {"10.244.0.2", "10.244.0.3", "10.244.1.2", "10.96.0.10", "10.96.1.1", "10.96.1.2", "10.96.9.9", "192.0.2.1",
			"192.0.2.11", "203.0.113.1", "198.51.100.7"},
		nft.V6: {"fd00:10:244::2", "fd00:10:244::102", "fd00:10:96::a", "fd00:10:96::101", "2001:db8::1", "2001:db8:113::1"},
	}
	rapid.Check(t, func(rt *rapid.T) {
		w := newWorld()
		for range rapid.IntRange(0, 12).Draw(rt, "changes") {
			w.mutate(rt)
		}
		if rapid.Bool().Draw(rt, "closed") {
			w.local.Boundary.Trusted = []netip.Prefix{pfx("192.0.2.0/24")}
		}
		table := Derive(w.view(), w.local)
		full, needed := table.full(), table.Ruleset()
		for range 200 {
			of := rapid.SampledFrom(addrs[rapid.SampledFrom(nft.Versions[:]).Draw(rt, "version")])
			p := nft.Packet{
				In:  rapid.SampledFrom([]string{"", "eth0", "nn-t0", "nn-t2"}).Draw(rt, "in"),
				Src: addr(of.Draw(rt, "src")), Dst: addr(of.Draw(rt, "dst")),
				Proto: rapid.SampledFrom([]uint8{nft.TCP, nft.UDP, nft.ICMP}).Draw(rt, "proto"), Type: 8,
				Sport: 40000, Dport: rapid.SampledFrom([]uint16{53, 80, 7946, 8000, 8080, 30000}).Draw(rt, "port"),
				State: rapid.SampledFrom([]nft.State{0, 0, nft.Established, nft.Invalid, nft.Related}).Draw(rt, "state"),
			}
			route := cmpopts.IgnoreFields(nft.Verdict{}, "Path", "Lookups", "Hooks", "Rules")
			if d := cmp.Diff(nft.Trace(full, p), nft.Trace(needed, p), route, cmpopts.EquateComparable(netip.AddrPort{})); d != "" {
				rt.Fatalf("%+v (-complete +pruned):\n%s", p, d)
			}
		}
	})
}

// TestChainsFollowUse: a feature's chains come with its first use and go with its last, in a table that stays.
func TestChainsFollowUse(t *testing.T) {
	empty := func(rev uint64) *state.View { return state.NewView(state.View{Rev: rev}, nil, nil) }
	tp := newTopology(t, empty(1))
	set := func(v *state.View) {
		tp.lb.Set(v, testLocal())
		eventually(t, "the view is applied", func() bool { return tp.lb.Status().Line().Applied == v.Rev })
	}
	handle := func() string {
		first, _, _ := strings.Cut(tp.node.nft("", "-a", "list", "table", "inet", nft.TableName), "\n")
		return first
	}
	before, table := listedChains(tp.node), handle()
	for _, name := range []string{"lb-1", "packets", "refusals", "ingress", "host"} {
		if before[name] != "" {
			t.Errorf("a node without services and policies has chain %s", name)
		}
	}
	set(state.NewView(state.View{Rev: 2}, nil, dual(svc("far", "10.96.0.24", "tcp", 80, 30080, "10.244.1.2:8080"))))
	calls(t, tp.w1, "tcp", "10.96.0.24:80", "far 10.244.0.2")
	set(empty(3))
	if d := cmp.Diff(before, listedChains(tp.node)); d != "" {
		t.Errorf("after the service (-before +after):\n%s", d)
	}
	if now := handle(); now != table {
		t.Errorf("the table was replaced: %s, was %s", now, table)
	}
}

// TestMarksOfOthers: the chains that repair our marks exist while another program sets marks.
func TestMarksOfOthers(t *testing.T) {
	v, l := testView(), testLocal()
	tp := newTopology(t, v)
	l.Marks = 0xff000000
	tp.lb.Set(v, l)
	repaired := func() bool { return listedChains(tp.node)["marks_post"] != "" }
	eventually(t, "marks are in use", func() bool { return listedChains(tp.node)[returnPathChain] != "" })
	if repaired() {
		t.Error("marks are repaired without a reason")
	}
	for _, rule := range []string{"ct mark set meta mark", "meta mark set ct mark"} {
		tp.node.nft("table inet vpn { chain c { type filter hook prerouting priority -150; "+rule+"; }; }", "-f", "-")
		eventually(t, "marks are repaired beside "+rule, repaired)
		tp.node.do(func() {
			if _, err := tp.lb.Inspect(); err != nil {
				t.Error(err)
			}
		})
		tp.node.nft("", "delete", "table", "inet", "vpn")
		eventually(t, "the repair has ended", func() bool { return !repaired() })
	}
}
