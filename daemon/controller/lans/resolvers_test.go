package lans

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"nodenet/config"
	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/test/harness/fake"
)

const routed = "uplink eth1;gateway 10.2.0.1;range 10.2.0.8-10.2.0.9;"

// declare gives a node at 192.0.2.1 the network 10.2.0.0/24.
func declare(t *testing.T, env *fake.Env, lines string) *LANs {
	t.Helper()
	text := strings.ReplaceAll("network lan 10.2.0.0/24 {;"+lines+";};", ";", "\n")
	cfg, err := config.Parse("", strings.NewReader(text), config.Env{Hostname: "node1"})
	if err != nil {
		t.Fatal(err)
	}
	env.Config = cfg
	env.Declare(cfg)
	c := &LANs{Env: env.Env, place: func(n *state.Node) { n.Advertise = netip.MustParseAddr("192.0.2.1") }}
	if err := c.write(t.Context()); err != nil {
		t.Fatal(err)
	}
	return c
}

func TestAllocatedDNSAddress(t *testing.T) {
	for lines, want := range map[string]string{
		routed + "dhcp":                                             "[10.2.0.9] 0",
		routed + "dhcp {;reserve 10.2.0.9 tv;}":                     "[10.2.0.8] 0",
		routed + "exclude 10.2.0.8/32;dhcp {;reserve 10.2.0.9 tv;}": "[] 1",
		routed + "dhcp {;dns 192.0.2.53;}":                          "[] 0",
		routed + "dhcp {;dns_address 10.2.0.53;}":                   "[10.2.0.53] 0",
		routed + "dhcp {;dns_address fd00::53;}":                    "[10.2.0.9 fd00::53] 0",
		"uplink eth1;gateway 10.2.0.254;dhcp":                       "[10.2.0.253] 0",
		"uplink eth1;dhcp":                                          "[] 0",
		"uplink eth1;dhcp {;guest;}":                                "[10.2.0.254] 0",
	} {
		env := fake.New(t)
		c := declare(t, env, lines)
		if got := fmt.Sprint(env.View().FloatingAddrs(state.RoleDNS), len(c.Status().Problems)); got != want {
			t.Errorf("%s: addresses and problems %s, want %s", lines, got, want)
		}
	}
}

func TestAllocatedDNSAddressOutlastsAWiderRange(t *testing.T) {
	env := fake.New(t)
	declare(t, env, routed+"dhcp")
	wider := *env.View().Network("lan")
	wider.Last = netip.MustParseAddr("10.2.0.99")
	if got := dnsAddress(env.Store.Snapshot(), &wider).String(); got != "10.2.0.9" {
		t.Errorf("address %s, want 10.2.0.9", got)
	}
}

func TestWhoIsAGuest(t *testing.T) {
	const guest = routed + "dhcp {;guest;}"
	for name, c := range map[string]struct{ lines, own, rule, want string }{
		"no address":               {lines: routed + "dhcp", want: "guest closed trusted"},
		"an address":               {lines: routed + "dhcp", own: "10.2.0.2/24", want: "trusted"},
		"another resolver":         {lines: routed + "dhcp {;dns 192.0.2.53;}", want: "trusted"},
		"trust add":                {lines: routed + "dhcp", rule: "+10.2.0.0/24", want: "trusted"},
		"trust deny":               {lines: routed + "dhcp", rule: "-10.0.0.0/8", want: "closed"},
		"guest":                    {lines: guest, want: "guest closed"},
		"guest with an address":    {lines: guest, own: "10.2.0.2/24", want: "guest"},
		"guest in a trusted range": {lines: guest, rule: "+10.0.0.0/8", want: "guest closed"},
		"one denied guest":         {lines: guest, rule: "-10.2.0.8/32", want: "closed"},
		"relayed":                  {lines: "gateway 10.2.0.1;dhcp {;relay 10.2.0.1;}", want: "trusted"},
		"relayed guest":            {lines: "gateway 10.2.0.1;dhcp {;relay 10.2.0.1;guest;}", want: "guest"},
	} {
		env := fake.New(t)
		declare(t, env, c.lines)
		v := *env.View()
		var addrs []access.Address
		if c.own != "" {
			addrs = append(addrs, access.Address{Interface: "nn-lan", Prefix: netip.MustParsePrefix(c.own)})
		}
		if c.rule != "" {
			v.Trust.Rules = []state.TrustRule{{Prefix: netip.MustParsePrefix(c.rule[1:]), Deny: c.rule[0] == '-'}}
		}
		clients, a, got := access.Derive(&v, access.Host{Node: "node1", Addrs: addrs}), netip.MustParseAddr("10.2.0.8"), ""
		if clients.GuestOf(a) == "lan" {
			got += " guest"
		}
		if len(clients.Guests) > 0 && clients.Guests[0].Bridge == "nn-lan" {
			got += " closed"
		}
		if clients.Allows(a, access.ClusterNames) {
			got += " trusted"
		}
		if got != " "+c.want {
			t.Errorf("%s:%s, want %s", name, got, c.want)
		}
	}
}
