package leases

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/config"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// home is node1 as 192.168.1.11 on a LAN with a dns_address.
func home(t *testing.T, dnsAddress string) *fake.Env {
	env := fake.New(t)
	cfg, err := config.Parse("", strings.NewReader(`network home 192.168.1.0/24 {
    uplink eth0
    gateway 192.168.1.1
    range 192.168.1.100-192.168.1.199
    exclude 192.168.1.128/30
    dhcp {
        dns_address `+dnsAddress+`
    }
}
`), config.Env{Hostname: "node1"})
	if err != nil {
		t.Fatal(err)
	}
	env.Config = cfg
	env.Declare(cfg)
	node := env.View().NodeByID(env.Self).Node
	node.LANs = []state.LAN{{Addr: netip.MustParsePrefix("192.168.1.11/24"), MAC: []byte{2, 0, 0, 0, 0, 0x11}}}
	env.Put(state.Put(state.Owner, state.KindNode, "self", node))
	return env
}

func TestUnusableReservations(t *testing.T) {
	for _, tt := range []struct{ addr, machine, why string }{
		{"192.168.1.1", "desk", "gateway of 192.168.1.0/24"},
		{"192.168.1.53", "desk", "the network's dns_address"},
		{"192.168.1.11", "desk", "the address of node node1"},
		{"192.168.1.129", "desk", "excluded by 192.168.1.128/30"},
		{"192.168.1.20", "desk", ""},
		{"192.168.1.11", "node1", ""},
		{"192.168.1.11", "02:00:00:00:00:11", ""},
	} {
		t.Run(tt.addr+" "+tt.machine, func(t *testing.T) {
			env := home(t, "192.168.1.53")
			c := Leases{Env: env.Env}
			r, err := spec.ParseReservation("home", tt.addr, tt.machine)
			if err != nil {
				t.Fatal(err)
			}
			_, err = c.Reserve(t.Context(), r)
			if (err == nil) != (tt.why == "") || !strings.Contains(fmt.Sprint(err), tt.why) {
				t.Errorf("reserve: %v, want %q", err, tt.why)
			}
			if _, err := c.ReserveOps(env.Store.Snapshot(), &r); (err == nil) != (tt.why == "") {
				t.Errorf("apply: %v, want %q", err, tt.why)
			}
			env.Put(state.Put(state.Cluster, state.KindReservation, r.Key(), r))
			var want []string
			if tt.why != "" {
				want = []string{fmt.Sprintf("%s for %s (%s)", tt.addr, tt.machine, tt.why)}
			}
			if got := (&Pool{Env: env.Env}).unusable("home"); !slices.Equal(got, want) {
				t.Errorf("status: %q, want %q", got, want)
			}
			if _, err := c.ReserveOps(env.Store.Snapshot(), &r); err != nil {
				t.Errorf("apply of what is stored: %v", err)
			}
		})
	}
}

func TestDNSAddressOfAScope(t *testing.T) {
	for addr, want := range map[string]string{
		"192.168.1.53": "[192.168.1.53], else [192.168.1.11]",
		"192.168.1.11": "[192.168.1.11], else []",
	} {
		env := home(t, addr)
		sc := Scopes(env.View(), env.Config, "cluster.local", netip.MustParseAddr("127.0.0.1"), func(string) int { return 1500 })[0]
		if got := fmt.Sprint(sc.DNS, ", else ", sc.DNSAddress.Fallback); got != want ||
			fmt.Sprint(sc.DNSAddress.Withheld) != "["+addr+"]" {
			t.Errorf("%s: DNS %s, want %s; withheld %s", addr, got, want, sc.DNSAddress.Withheld)
		}
	}
}
