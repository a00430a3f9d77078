package hostfw

import (
	"net/netip"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/internal/health"
	"nodenet/lb/nft"
	"nodenet/test/harness/needs"
)

// TestForwardDrops loads other people's firewalls into a namespace and asks
// who would drop the packets of nn-pods.
func TestForwardDrops(t *testing.T) {
	const docker = `
table ip filter {
 chain DOCKER-USER { counter return; }
 chain FORWARD { type filter hook forward priority 0; policy drop; jump DOCKER-USER; iifname "docker0" accept; }
}`
	for name, c := range map[string]struct {
		rules  string
		want   []string
		fix    string // part of the first one's
		status string // part of its error
	}{
		"nobody":             {},
		"docker":             {rules: docker, want: []string{"ip filter FORWARD"}, fix: "DOCKER-USER -i nn-+"},
		"docker, made right": {rules: strings.Replace(docker, "counter return;", `iifname "nn-*" accept; oifname "nn-*" accept; iifname "nv-*" accept; oifname "nv-*" accept;`, 1)},
		"docker, with a rule for bridges alone": {rules: strings.Replace(docker, "counter return;", `iifname "nn-*" accept; oifname "nn-*" accept;`, 1),
			want: []string{"ip filter FORWARD"}, fix: "iptables -I DOCKER-USER -o nv-+ -j ACCEPT"},
		"an accepting policy": {rules: `table ip filter { chain FORWARD { type filter hook forward priority 0; policy accept; } }`},
		"another hook":        {rules: `table inet host { chain in { type filter hook input priority 0; policy drop; } }`},
		"somebody's own": {rules: `table inet host { chain guard { type filter hook forward priority 0; policy drop; iifname "eth0" accept; } }`,
			want: []string{"inet host guard"}, fix: `nft insert rule inet host guard iifname "nn-*" accept`},
		"somebody's own, made right with a set": {
			rules: `table inet host { chain guard { type filter hook forward priority 0; policy drop; iifname { "eth0", "nn-pods", "nv-pods" } accept; } }`},
		"made right in a chain beside": {
			rules: `table inet host { chain ours { oifname "nn-pods" accept; oifname "nv-pods" accept; } chain guard { type filter hook forward priority 0; policy drop; jump ours; } }`},
		"ufw":                                 {rules: ufwRules, want: []string{"ip filter FORWARD", "ip6 filter FORWARD"}, fix: "nodectl firewall integrate ufw"},
		"firewalld, which rejects at the end": {rules: firewalldRules, want: []string{"inet firewalld filter_FORWARD"}, fix: "nodectl firewall integrate firewalld"},
		"firewalld, while it reloads": {
			rules: `table inet firewalld_policy_drop { chain filter_forward { type filter hook forward priority 9; policy drop; } }`},
		"a last rule that asks": {rules: `table inet host { chain guard { type filter hook forward priority 0; iifname "eth9" drop; } }`},
		"IPv6 only": {rules: `table ip6 filter { chain FORWARD { type filter hook forward priority 0; policy drop; } }`,
			want: []string{"ip6 filter FORWARD"}, fix: "ip6tables -I FORWARD -i nn-+", status: "forwarded IPv6 packets (IPv4 is not hit)"},
		"docker's of IPv6": {rules: docker + strings.Replace(docker, "table ip ", "table ip6 ", 1), want: []string{"ip filter FORWARD", "ip6 filter FORWARD"},
			fix: "DOCKER-USER -i nn-+", status: "forwarded packets, those"},
		"docker's of IPv6, made right for IPv4": {rules: strings.Replace(docker, "counter return;", `iifname "nn-*" accept; iifname "nv-*" accept;`, 1) + strings.Replace(docker, "table ip ", "table ip6 ", 1),
			want: []string{"ip6 filter FORWARD"}, fix: "ip6tables -I DOCKER-USER -i nn-+", status: "IPv4 is not hit"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSpace(t)
			if c.rules != "" {
				s.load(c.rules)
			}
			k := s.kernel()
			drops, err := k.forwardDrops(Devices{Bridges: []string{"nn-pods"}, Tunnels: []string{"nv-pods"}, IPv6: true})
			if err != nil {
				t.Error(err)
				return
			}
			var got []string
			for _, d := range drops {
				got = append(got, d.String())
			}
			if diff := cmp.Diff(c.want, got); diff != "" {
				t.Errorf("chains (-want +got):\n%s", diff)
			}
			fix := ""
			if len(drops) > 0 {
				fix = drops[0].fix(passRules([]string{"nn-pods", "nv-pods"}, nil))
			}
			if !strings.Contains(fix, c.fix) {
				t.Errorf("fix %q does not say %q", fix, c.fix)
			}
			var st health.Report
			if addForwardDrops(&st, drops, fix, trial{}); st.Line().OK != (len(c.want) == 0) || (st.Line().Fix == "") != st.Line().OK || !strings.Contains(st.Line().Error, c.status) {
				t.Errorf("status %+v", st)
			}
		})
	}
}

// TestForwardDropsOfIPv6: a chain of IPv6 alone disturbs nobody where no
// workload has such an address.
func TestForwardDropsOfIPv6(t *testing.T) {
	s := newSpace(t)
	s.load("table ip6 filter {\n chain FORWARD { type filter hook forward priority 0; policy drop; }\n}\n")
	for prefix, want := range map[netip.Prefix]int{pfx("fd00::/64"): 1, {}: 0} {
		if drops, err := s.kernel().forwardDrops(Devices{Bridges: []string{"nn-pods"}, IPv6: prefix.IsValid()}); err != nil || len(drops) != want {
			t.Errorf("IPv6 prefix %v: %v, %v, want %d", prefix, drops, err, want)
		}
	}
}

// TestForwardDropsFix types the printed commands. They must accept what goes
// between the LAN and a tunnel as well: a node port whose backend is elsewhere.
func TestForwardDropsFix(t *testing.T) {
	needs.Program(t, "iptables")
	for table, chain := range map[string]string{"ip filter": "FORWARD", "inet host": "guard"} {
		s := newSpace(t)
		s.load("table " + table + " {\n chain " + chain + " { type filter hook forward priority 0; policy drop; }\n}\n")
		k, devices := s.kernel(), Devices{Bridges: []string{"nn-pods"}, Tunnels: []string{"nv-pods"}}
		drops, err := k.forwardDrops(devices)
		if err != nil || len(drops) != 1 {
			t.Fatalf("%s: %v, %v, want one chain", table, drops, err)
		}
		fix := drops[0].fix(passRules([]string{"nn-pods", "nv-pods"}, []netip.Prefix{pfx("10.244.0.0/16")}))
		if out, err := exec.Command("sh", "-c", fix).CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", fix, err, out)
		}
		if drops, err := k.forwardDrops(devices); err != nil || len(drops) != 0 {
			t.Errorf("%s: after the fix: %v, %v", table, drops, err)
		}
		rules := s.run("", "nft", "list", "table", strings.Fields(table)[0], strings.Fields(table)[1])
		for _, want := range []string{`iifname "nn-*"`, `oifname "nn-*"`, `iifname "nv-*"`, `oifname "nv-*"`, "10.244.0.0/16"} {
			if !strings.Contains(rules, want) {
				t.Errorf("after the fix no rule accepts %s:\n%s", want, rules)
			}
		}
	}
}

// TestFixOfOwnedFirewalld: `firewall integrate` cannot change a table that has an owner, so the fix is firewalld's own.
func TestFixOfOwnedFirewalld(t *testing.T) {
	needs.Linux(t, 5, 12)
	k := newSpace(t).kernel()
	table := nft.TableSpec{Family: "inet", Name: "firewalld", Owned: true,
		Chains: []nft.Chain{{Name: "filter_FORWARD", Type: "filter", Hook: "forward"}}}
	if err := k.Apply(nft.Ops{Replace: []nft.TableSpec{table}}); err != nil {
		t.Fatal(err)
	}
	got := k.fixFor(ForeignChain{"inet", "firewalld", "filter_FORWARD", Firewalld}, passRules([]string{"nn-pods"}, nil))
	if want := "firewall-cmd --permanent --zone=trusted --add-interface=nn-+; firewall-cmd --reload"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestFixOfUFWHasRoutedNetworks(t *testing.T) {
	got := ForeignChain{Firewall: UFW}.fix(passRules([]string{"nn-pods"}, []netip.Prefix{pfx("10.244.0.0/16")}))
	want := "nodectl firewall integrate ufw; or by hand: ufw route allow in on nn-+; ufw route allow out on nn-+; " +
		"ufw route allow from 10.244.0.0/16; ufw route allow to 10.244.0.0/16"
	if got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

// TestDueDuringTrial: the caller wakes after Again, and checks only if Due.
func TestDueDuringTrial(t *testing.T) {
	b := &Keeper{checked: time.Now().Add(-trialEvery)}
	if b.Due() {
		t.Error("due without a trial")
	}
	b.trial.began = b.checked
	if !b.Due() {
		t.Error("not due when the trial has news")
	}
}

func TestTrustKeepsSourcesApart(t *testing.T) {
	got := trust(passRules([]string{"nn-pods"}, []netip.Prefix{pfx("10.244.0.0/16")}))
	want := "firewall-cmd --permanent --zone=trusted --add-interface=nn-+; " +
		"firewall-cmd --permanent --zone=trusted --add-source=10.244.0.0/16; " +
		"firewall-cmd --permanent --new-policy=nodenet; firewall-cmd --permanent --policy=nodenet --add-ingress-zone=ANY; " +
		"firewall-cmd --permanent --policy=nodenet --add-egress-zone=trusted; firewall-cmd --permanent --policy=nodenet " +
		"--add-rich-rule='rule family=ipv4 destination address=10.244.0.0/16 accept'; firewall-cmd --reload"
	if got != want {
		t.Errorf("%q, want %q", got, want)
	}
}
