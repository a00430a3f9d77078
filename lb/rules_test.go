package lb

import (
	"flag"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/internal/state"
	"nodenet/lb/nft"
)

// testTables are tables that differ in what a node has.
func testTables() map[string]Table {
	outside := testLocal()
	outside.Resolver = addr("169.254.20.10")
	outside.Range6, outside.Resolver6 = netip.Prefix{}, netip.Addr{}
	only4 := testView().Service("default/both")
	only4.VIP6 = netip.Addr{}
	return map[string]Table{
		"full":                       Derive(testView(), testLocal()),
		"no services":                Derive(&state.View{}, testLocal()),
		"no networks":                Derive(&state.View{}, Local{Self: selfID}),
		"options":                    Derive(optionView(optionServices()...), testLocal()),
		"sticky":                     Derive(optionView(stickyService(10800, "10.244.0.2:8080", "10.244.1.2:8080@other")), testLocal()),
		"resolver outside the range": Derive(state.NewView(state.View{}, nil, []*state.ServiceView{only4}), outside),
	}
}

var update = flag.Bool("update", false, "write testdata/ruleset.nft")

// TestRulesetText shows how a ruleset is printed, with some of its sets and
// chains. Trace and the tests with real packets say what the rules do.
func TestRulesetText(t *testing.T) {
	const file = "testdata/ruleset.nft"
	rs := testTables()["sticky"].Ruleset()
	inet := rs.Table("inet")
	inet.Sets = slices.DeleteFunc(inet.Sets, func(s nft.Set) bool {
		return !slices.Contains([]string{"l4", "links", "eps", "svc", "aff", "masq", "bkt"}, s.Name)
	})
	inet.Chains = slices.DeleteFunc(inet.Chains, func(c nft.Chain) bool {
		return !slices.Contains([]string{"post", "vip", "resolver", "lb-2-sticky", "keep-10800"}, c.Name)
	})
	got := rs.String()
	if *update {
		if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(want), got); diff != "" {
		t.Errorf("%s (-want +got; run with -update and read the diff):\n%s", file, diff)
	}
}

// TestHooks: at which point our chains come among those of others.
func TestHooks(t *testing.T) {
	const want = `
inet raw_pre: filter prerouting -300
inet raw_out: filter output -300
inet boundary: filter prerouting -110
inet pre: nat prerouting -100
inet out: nat output -100
inet guard_pre: filter prerouting -90
inet guard_out: filter output -90
inet post: nat postrouting 100
inet forward: filter forward 0
inet input: filter input 0
bridge lift: filter prerouting 0
`
	for name, tab := range testTables() {
		got := "\n"
		for _, table := range tab.full().Tables {
			for _, c := range table.Chains {
				if c.Type != "" {
					got += fmt.Sprintf("%s %s: %s %s %d\n", table.Family, c.Name, c.Type, c.Hook, c.Priority)
				}
			}
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

// TestTraceTables sends packets through tables of nodes that lack something.
func TestTraceTables(t *testing.T) {
	const client, client6, w1 = "192.0.2.1", "2001:db8::1", "10.244.0.2"
	tables := testTables()
	for _, tt := range []struct {
		table, in, src, dst string
		want                string
	}{
		{"no networks", "eth0", client, "10.96.0.20:80/tcp", "accept"},
		{"no networks", "eth0", client, "192.0.2.11:30080/tcp", "accept"},
		{"no networks", "eth0", client6, "[fd00:10:96::14]:80/tcp", "accept"},
		{"no networks", "eth1", w1, "198.51.100.1:80/tcp", "accept"},
		{"no networks", "", "192.0.2.11", "198.51.100.1:80/tcp", "accept"},

		{"no services", "eth0", client, "10.96.0.20:80/tcp", "drop"},
		{"no services", "eth0", client6, "[fd00:10:96::14]:80/tcp", "drop"},
		{"no services", "eth0", client, "10.96.0.20/echo", "drop"},
		{"no services", "eth0", client, "192.0.2.11:30080/tcp", "accept"},
		{"no services", "eth0", client, "10.96.0.10:53/udp", "accept notrack"},
		{"no services", "nn-t0", w1, "198.51.100.1:80/tcp", "accept masquerade"},

		{"resolver outside the range", "nn-t0", w1, "169.254.20.10:53/udp", "accept notrack"},
		{"resolver outside the range", "nn-t0", w1, "169.254.20.10/echo", "accept"},
		{"resolver outside the range", "nn-t0", w1, "169.254.20.10:80/tcp", "reset"},
		{"resolver outside the range", "nn-t0", w1, "169.254.20.10:80/udp", "unreachable"},
		{"resolver outside the range", "nn-t0", w1, "10.96.0.10:53/udp", "drop"},
		{"resolver outside the range", "nn-t0", w1, "10.96.0.23:80/tcp", "accept to 10.244.0.2:8080 masquerade"},
		{"resolver outside the range", "nn-t0", w1, "10.96.0.23/echo", "accept to 169.254.20.10:0"},
		{"resolver outside the range", "eth0", client6, "[fd00:10:96::17]:80/tcp", "accept"}, // no IPv6 range
		{"resolver outside the range", "eth0", client6, "[2001:db8::11]:30090/tcp", "accept to [fd00:10:244::2]:8080"},
	} {
		t.Run(tt.table+" "+tt.dst, func(t *testing.T) {
			if got := nft.Trace(tables[tt.table].Ruleset(), packet(tt.in, tt.src, tt.dst)); verdictText(got) != tt.want {
				t.Errorf("got %q, want %q\npath %v", verdictText(got), tt.want, got.Path)
			}
		})
	}
}

// TestTraceStates sends packets that do not open a flow.
func TestTraceStates(t *testing.T) {
	rs := testTables()["full"].Ruleset()
	for name, tt := range map[string]struct {
		in, src, dst string
		state        nft.State
		icmpType     uint8
		want         string
	}{
		// A reset would end a good flow.
		"VIP, not to be placed":       {"eth0", "192.0.2.1", "10.96.0.20:80/tcp", nft.Invalid, 0, "drop"},
		"VIP, not to be placed, IPv6": {"eth0", "2001:db8::1", "[fd00:10:96::14]:80/tcp", nft.Invalid, 0, "drop"},
		"neighbour discovery":         {"eth0", "2001:db8::1", "fd00:10:96::14/echo", nft.Invalid, 135, "accept"},
		"resolver, error about an answer": {"eth0", "192.0.2.1", "10.96.0.10:40000/udp", nft.Related, 0,
			"accept"},
		"resolver, other UDP":            {"eth0", "192.0.2.1", "10.96.0.10:40000/udp", 0, 0, "unreachable"},
		"networks that are no peers":     {"nn-t1", "172.30.0.5", "172.31.0.5:80/tcp", 0, 0, "drop"},
		"internal network, open flow":    {"nn-t2", "172.31.0.5", "198.51.100.1:80/tcp", nft.Established, 0, "drop"},
		"answer of a backend is lifted":  {"nn-t0", "10.244.0.2", "10.244.0.3:40000/tcp", nft.Established, 0, "accept"},
		"translated flow is not chosen":  {"eth0", "192.0.2.1", "192.0.2.11:30080/tcp", nft.Established, 0, "accept"},
		"neighbours on a bridge":         {"nn-t0", "fd00:10:244::2", "fd00:10:244::3/echo", 0, 135, "accept"},
		"errors of a backend are lifted": {"nn-t0", "10.244.0.2", "10.244.0.3/echo", nft.Related, 11, "accept lift 02:00:00:00:00:01"},
		"redirects are not":              {"nn-t0", "10.244.0.2", "10.244.0.3/echo", nft.Related, 5, "accept"},
	} {
		t.Run(name, func(t *testing.T) {
			p := packet(tt.in, tt.src, tt.dst)
			p.State = tt.state
			if tt.icmpType != 0 {
				p.Type = tt.icmpType
			}
			if got := nft.Trace(rs, p); verdictText(got) != tt.want {
				t.Errorf("got %q, want %q\npath %v", verdictText(got), tt.want, got.Path)
			}
		})
	}
}

// TestTraceEstablished: a reply of a connection between workloads asks none of the sets of table inet, however
// many services there are. In the other direction, the boundary looks up the interface.
func TestTraceEstablished(t *testing.T) {
	l := testLocal()
	l.Marks = 0xff000000
	l.Bridges = slices.DeleteFunc(l.Bridges, func(b BridgeInfo) bool { return b.Internal })
	rs := Derive(testView(), l).Ruleset()
	for _, tt := range []struct{ in, src, dst string }{
		{"nn-t0", "10.244.0.2", "10.244.1.9:80/tcp"},
		{"nv-t0", "10.244.1.9", "10.244.0.2:80/tcp"},
		{"nn-t0", "fd00:10:244::2", "[fd00:10:244::109]:80/tcp"},
	} {
		p := packet(tt.in, tt.src, tt.dst)
		p.State = nft.Established
		got := nft.Trace(rs, p)
		for _, x := range got.Lookups {
			if !strings.HasPrefix(x.Chain, "lift") {
				t.Errorf("%s to %s: %s", tt.src, tt.dst, x)
			}
		}
		if got.Action != "accept" {
			t.Errorf("%s to %s: %s by %v", tt.src, tt.dst, verdictText(got), got.Path)
		}
	}
}

// TestTraceAffinity: the rules after translation learn which backend a client
// got, and its next connection goes there whatever the random number.
func TestTraceAffinity(t *testing.T) {
	rs := testTables()["sticky"].Ruleset()
	for _, dst := range []string{"10.96.1.12:80/tcp", "203.0.113.12:80/tcp", "192.0.2.11:30112/tcp"} {
		p := packet("eth0", "192.0.2.1", dst)
		p.Rand = 1
		first := nft.Trace(rs, p)
		if first.Target != ap("10.244.1.2:8080") || !strings.Contains(fmt.Sprint(first.Path), "marked learn keep-10800") {
			t.Errorf("%s: first connection: %s by %v", dst, verdictText(first), first.Path)
		}
		aff := rs.Table("inet").Set("aff")
		aff.Add(nft.Key(nil).Addr(p.Src).Addr(p.Dst).Proto(nft.TCP).Port(p.Dport), backendID(ap("10.244.0.2:8080")).elem())
		aff.Elems = nft.Sorted(aff.Elems)
		if next := nft.Trace(rs, p); next.Target != ap("10.244.0.2:8080") {
			t.Errorf("%s: remembered backend: %s by %v", dst, verdictText(next), next.Path)
		}
	}
}
