package hostfw

import (
	"cmp"
	"log/slog"
	"net/netip"
	"os"
	"strings"
	"testing"

	"nodenet/api"
	"nodenet/internal/health"
	"nodenet/test/harness/needs"
)

// TestIntegrateLAN: workloads on a bridge of the host need rules of their own while br_netfilter is on.
func TestIntegrateLAN(t *testing.T) {
	d := Devices{Bridges: []string{"nn-pods"}, HostBridges: []string{"vmbr0"},
		LANs: []LAN{{"vmbr0", []netip.Prefix{pfx("192.168.1.7/32"), pfx("192.168.1.128/26")}}}}
	for name, c := range map[string]struct{ filtered, byHand, want string }{
		"without br_netfilter":      {"0", "", "green"},
		"with it":                   {"1", "", "red"},
		"a rule for the bridge":     {"1", "-i vmbr0 -o vmbr0", "green"},
		"a rule for the LAN":        {"1", "-s 192.168.1.0/24", "green"},
		"a rule for another subnet": {"1", "-s 192.168.2.0/24", "red"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSpace(t)
			s.run("", "ip", "link", "add", "vmbr0", "type", "bridge")
			if err := os.WriteFile("/proc/sys/net/bridge/bridge-nf-call-iptables", []byte(c.filtered), 0); err != nil {
				needs.Kernel(t, "br_netfilter")
			}
			s.run("*filter\n:FORWARD DROP\n:DOCKER-USER -\n-A FORWARD -j DOCKER-USER\n-A FORWARD -i nn-+ -j ACCEPT\n"+
				"-A FORWARD "+cmp.Or(c.byHand, "-i docker0")+" -j ACCEPT\nCOMMIT\n", "iptables-restore")
			b := New(Options{Logger: slog.New(slog.DiscardHandler), Wake: func() {},
				Traffic: func() ([]string, []netip.Prefix) { return d.Bridges, nil }})
			k := s.kernel()
			status := func() api.SubsystemStatus {
				st := health.Report{}
				b.Check(k.Conn, d)
				b.AddStatus(&st)
				return st.Line()
			}
			if st := status(); st.OK != (c.want == "green") || !st.OK && !strings.Contains(st.Fix, "-i vmbr0 -o vmbr0 -d 192.168.1.128/26") {
				t.Errorf("status %+v, want %s", st, c.want)
			}
			if _, err := b.Integrate([]string{Docker}, false, false); err != nil {
				t.Fatal(err)
			}
			if st := status(); !st.OK {
				t.Errorf("after integrate: %+v", st)
			}
			rules := s.run("", "iptables", "-S")
			for _, want := range []string{"-s 192.168.1.7/32 -i vmbr0 -o vmbr0", "-d 192.168.1.128/26 -i vmbr0 -o vmbr0"} {
				if !strings.Contains(rules, want) {
					t.Errorf("no rule %q in:\n%s", want, rules)
				}
			}
			if ops, err := b.Integrate([]string{Docker}, false, true); err != nil || len(ops) > 0 {
				t.Errorf("a second time: %v, %v", ops, err)
			}
			if replaced, err := k.setBridgeRules(d.HostBridges); err != nil || len(replaced) > 0 {
				t.Errorf("the rules for the bridge a second time: %v, %v", replaced, err)
			}
		})
	}
}

// TestIntegrateOutside: a node port's backend on the LAN is reached by none of our devices.
func TestIntegrateOutside(t *testing.T) {
	s := newSpace(t)
	s.run("*filter\n:FORWARD DROP\n:DOCKER-USER -\n-A FORWARD -j DOCKER-USER\n-A FORWARD -i nn-+ -j ACCEPT\n"+
		"-A FORWARD -i docker0 -o docker0 -j ACCEPT\nCOMMIT\n", "iptables-restore")
	s.load(firewalldRules)
	d := Devices{Bridges: []string{"nn-pods"}, Outside: []netip.Addr{netip.MustParseAddr("192.168.1.50")}}
	b := New(Options{Logger: slog.New(slog.DiscardHandler), Wake: func() {},
		Traffic: func() ([]string, []netip.Prefix) { return d.Bridges, nil }})
	k, both := s.kernel(), []string{Docker, Firewalld}
	if b.Check(k.Conn, d); len(b.drops) != 2 {
		t.Errorf("chains that drop: %v, want both", b.drops)
	}
	if _, err := b.Integrate(both, false, false); err != nil {
		t.Fatal(err)
	}
	if b.Check(k.Conn, d); len(b.drops) > 0 {
		t.Errorf("after integrate: %v", b.drops)
	}
	if rules := s.run("", "iptables", "-S", "DOCKER-USER"); !strings.Contains(rules, "-s 192.168.1.50/32 -m conntrack --ctstate DNAT") {
		t.Errorf("no rule for the backend's replies in:\n%s", rules)
	}
	if ops, err := b.Integrate(both, false, true); err != nil || len(ops) > 0 {
		t.Errorf("a second time: %v, %v", ops, err)
	}
}

func TestManyOutsideShareRules(t *testing.T) {
	var backends []netip.Addr
	for a := netip.MustParseAddr("10.1.0.1"); len(backends) < 1000; a = a.Next() {
		backends = append(backends, a)
	}
	if rules := outsideRules(backends); len(rules) != 32 || rules[31].network != pfx("10.1.3.192/26") {
		t.Errorf("rules %v, want two for each of 16 prefixes", rules)
	}
}

func TestFixesByHandForTheLAN(t *testing.T) {
	rules := append(lanRules([]LAN{{"vmbr0", []netip.Prefix{pfx("192.168.1.128/26")}}}),
		outsideRules([]netip.Addr{netip.MustParseAddr("192.168.1.50")})...)
	rules = append(passRules([]string{"nn-pods"}, nil), rules...)
	for firewall, want := range map[string]string{
		UFW: "ufw route allow in on vmbr0 out on vmbr0 to 192.168.1.128/26; ufw route allow to 192.168.1.50/32",
		Firewalld: "--zone=trusted --add-interface=nn-+; firewall-cmd --permanent --add-interface=vmbr0; " +
			"firewall-cmd --reload",
	} {
		if fix := (ForeignChain{Family: "ip", Firewall: firewall}).fix(rules); !strings.HasSuffix(fix, want) {
			t.Errorf("%s: %q does not end in %q", firewall, fix, want)
		}
	}
}
