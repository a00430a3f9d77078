package space

import (
	"net/netip"
	"strings"
	"testing"

	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
	"nodenet/test/harness/report"
)

func homeWith(t *testing.T, dhcp string) *config.Config {
	t.Helper()
	cfg, err := config.Parse("", strings.NewReader("network home 192.168.1.0/24 {\nbridge br0\ngateway 192.168.1.1\n"+
		"range 192.168.1.100-192.168.1.199\n"+strings.ReplaceAll(dhcp, ";", "\n")+"\n}\n"), config.Env{Hostname: "node1"})
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

func TestDifferentDHCP(t *testing.T) {
	const classes = "class a vendor x;class b vendor y;"
	for name, tt := range map[string]struct {
		here, there, want string
	}{
		"defaults": {here: "lease 1h;namespace default"},
		"settings": {here: "lease 12h;dns 9.9.9.9;domain lan",
			want: "lease 12h here, 1h there; dns 9.9.9.9 here, none there; domain lan here, none there: machines get"},
		"options": {here: "option 66 text a;option 67 text b", there: "option 67 text c;option 66 text a",
			want: "option 67 text b here, 67 text c there:"},
		"order without effect": {here: classes + "option 66 text a;option a 66 text b;option 67 text c",
			there: "class b vendor y;class a vendor x;option 67 text c;option a 66 text b;option 66 text a"},
		"order of classes": {here: classes + "option a 66 text a;option b 66 text b",
			there: classes + "option b 66 text b;option a 66 text a", want: "option in another order:"},
		"an unused class": {here: classes},
		"a class": {here: "class a vendor x;option a 66 text a", there: "class a vendor y;option a 66 text a",
			want: "class a vendor x here, a vendor y there:"},
		"boot":                 {there: "boot bios a.0 192.168.1.9", want: "boot none here, bios a.0 192.168.1.9 there:"},
		"reserved on one node": {here: "reserve 192.168.1.20 printer", there: "reserve 192.168.1.21 nas"},
		"one address for two": {here: "reserve 192.168.1.20 printer", there: "reserve 192.168.1.20 nas",
			want: "reserve 192.168.1.20 printer here, 192.168.1.20 nas there:"},
		"two addresses for one": {here: "reserve 192.168.1.20 nas", there: "reserve 192.168.1.21 nas",
			want: "reserve 192.168.1.20 nas here, 192.168.1.21 nas there:"},
	} {
		env := fake.New(t)
		env.Declare(homeWith(t, "dhcp {;"+tt.here+";}"))
		node := state.Node{Name: "node2", Advertise: netip.MustParseAddr("192.0.2.2")}
		env.Peer(node, homeWith(t, "dhcp {;"+tt.there+";}"))
		node.Name, node.Advertise = "node3", node.Advertise.Next()
		env.Peer(node, homeWith(t, "")) // no server
		got := New(Options{Env: env.Env}).Conflicts(env.Store.Snapshot(), env.View())
		if len(got) != min(len(tt.want), 1) ||
			len(got) == 1 && (got[0].Loser != "node2" || !strings.HasPrefix(got[0].Detail, tt.want)) {
			t.Errorf("%s: %+v, want %q", name, got, tt.want)
		}
	}
}

// A record of an older node may lack the defaults.
func TestDHCPDefaults(t *testing.T) {
	here := homeWith(t, "dhcp").Networks[0]
	if diff := dhcpDiff(&here, &spec.Network{Name: "home", DHCP: true}); len(diff) > 0 {
		t.Error(diff)
	}
}

func TestRestoredStatus(t *testing.T) {
	env := fake.New(t)
	for _, restored := range []bool{false, true} {
		if s, shown := report.Shown(New(Options{Env: env.Env, Restored: restored}).RestoredStatus()); shown != restored || s.OK == shown {
			t.Errorf("restored %v: shown %v, %+v", restored, shown, s)
		}
	}
}
