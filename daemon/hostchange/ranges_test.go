package hostchange

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/config"
	"nodenet/overlay/conntrack"
)

func configOf(t *testing.T, nodefile string) *config.Config {
	t.Helper()
	cfg, err := config.Parse("Nodefile", strings.NewReader(nodefile), config.Env{Hostname: "node1"})
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

func TestJudgeUses(t *testing.T) {
	p := netip.MustParsePrefix
	cfg := configOf(t, "services 10.96.0.0/12 fd00:96::/108")
	for name, tt := range map[string]struct {
		use         use
		start, join string
	}{
		"elsewhere":             {use: use{prefix: p("10.0.1.0/24"), local: true}},
		"the manual's route":    {use: use{prefix: p("10.96.0.0/12"), fallback: true}},
		"a peer":                {use{prefix: p("10.100.0.5/32")}, "notice", "notice"},
		"a route to a block":    {use{prefix: p("10.244.1.0/24")}, "notice", "notice"},
		"a LAN among the VIPs":  {use{prefix: p("10.100.0.0/24"), local: true}, "notice", "notice"},
		"a working resolver":    {use{prefix: p("10.96.0.10/32")}, "refusal", "notice"},
		"a LAN at the resolver": {use{prefix: p("fd00:96::/120"), local: true}, "refusal", "refusal"},
		"a wide Docker network": {use{prefix: p("10.240.0.0/13"), local: true}, "refusal", "refusal"},
	} {
		for joining, want := range map[bool]string{false: tt.start, true: tt.join} {
			notices, err := judgeUses(cfg.ServiceRange, Ranges(cfg), []use{tt.use}, joining)
			got := strings.Repeat("notice", len(notices))
			if err != nil {
				got += "refusal"
			}
			if got != want {
				t.Errorf("%s, joining %t: got %q and %v, want %q", name, joining, notices, err, want)
			}
		}
	}
}

func TestChooseRanges(t *testing.T) {
	for _, tt := range []struct{ nodefile, used, want string }{
		{"", "192.168.1.0/24", ""},
		{"", "10.100.0.5/32", "services 10.112.0.0/16, resolver 10.112.0.10"},
		{"", "10.244.7.0/24 10.144.0.9/32", "network pods 10.145.0.0/16"},
		{"", "10.0.0.0/8", "network pods 172.28.0.0/16, services 172.29.0.0/16, resolver 172.29.0.10"},
		{"", "0.0.0.0/0", ""},
		{"network a 10.112.0.0/16", "10.100.0.5/32 10.244.0.5/32", "services 10.113.0.0/16, resolver 10.113.0.10"},
		{"services 10.96.0.0/12", "10.100.0.5/32", ""},
	} {
		var uses []use
		for text := range strings.FieldsSeq(tt.used) {
			uses = append(uses, use{prefix: netip.MustParsePrefix(text), what: text})
		}
		got, _ := chooseRanges(configOf(t, tt.nodefile), func(netip.Prefix) []use { return uses })
		if got.String() != tt.want {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}

func TestOwnPeers(t *testing.T) {
	// A flow is its source and destination, and both after translation. A socket has two addresses.
	for name, tt := range map[string]struct{ addrs, want string }{
		"host":                     {"HOST 10.100.0.5", "10.100.0.5"},
		"container":                {"172.17.0.2 10.100.0.5 HOST 10.100.0.5", "10.100.0.5"},
		"client of a container":    {"10.244.9.9 HOST 10.244.9.9 172.17.0.2", "10.244.9.9"},
		"socket of a former node":  {"10.244.1.1 10.96.0.11", ""},
		"host to a VIP":            {"HOST 10.96.0.11 HOST 10.244.0.2", ""},
		"container to a workload":  {"172.17.0.2 10.244.0.2 10.244.0.1 10.244.0.2", ""},
		"workload to the internet": {"10.244.0.2 203.0.113.1 HOST 203.0.113.1", ""},
		"workload to the host":     {"10.244.0.2 HOST 10.244.0.2 HOST", ""},
		"neighbour to a workload":  {"192.0.2.7 10.244.0.2 192.0.2.7 10.244.0.2", ""},
	} {
		const host = "192.0.2.11"
		f := newPeerFinder(Ranges(configOf(t, "")), []netip.Addr{netip.MustParseAddr(host)})
		var a []netip.AddrPort
		for text := range strings.FieldsSeq(strings.ReplaceAll(tt.addrs, "HOST", host)) {
			a = append(a, netip.MustParseAddrPort(text+":80"))
		}
		if len(a) == 4 {
			f.flow(conntrack.Connection{Src: a[0], Dest: a[1], Peer: a[2], Target: a[3]})
		}
		ofFlow := maps.Clone(f.Own)
		maps.Copy(ofFlow, f.Other)
		if !maps.Equal(f.Tracked, ofFlow) {
			t.Errorf("%s: tracked are %v, want %v", name, f.Tracked, ofFlow)
		}
		f.socket(a[0], a[1])
		if len(a) == 2 && len(f.Tracked) > 0 {
			t.Errorf("%s: a socket counts as a tracked flow", name)
		}
		if got := fmt.Sprint(slices.Collect(maps.Keys(f.Own))); got != "["+tt.want+"]" {
			t.Errorf("%s: got %s, want %q", name, got, tt.want)
		}
	}
}
