package hostfw

import (
	"net/netip"
	"testing"
	"time"

	"nodenet/test/harness/needs"
)

func TestDropsQueries(t *testing.T) {
	gateway := netip.MustParseAddr("10.244.1.1")
	for rules, want := range map[string]int{
		"policy accept;": 0,
		"policy drop;":   1,
		"policy drop; ip daddr 10.96.0.10 udp dport 53 accept;": 1,
		"policy drop; ip saddr 192.168.1.0/24 accept;":          1,
		`policy drop; iifname "nn-*" udp dport 53 accept;`:      1,
		`policy drop; iifname "nv-*" udp dport 53 accept;`:      0,
		`policy drop; iifname "nv-*" accept;`:                   0,
		"policy drop; ip saddr 10.244.0.0/16 accept;":           0,
		"policy drop; ip daddr 10.244.1.1 udp dport 53 accept;": 0,
	} {
		t.Run(rules, func(t *testing.T) {
			needs.Linux(t, 5, 12)
			newSpace(t).load("table inet host { chain incoming { type filter hook input priority 0; " + rules + " }; }")
			a, err := OpenArrivals()
			if err != nil {
				t.Fatal(err)
			}
			defer a.Close()
			if _, err := a.Look(Servers{}, 1, time.Now()); err != nil {
				t.Fatal(err)
			}
			if got := a.DropsQueries("nv-pods", gateway); len(got) != want {
				t.Errorf("chains: %v, want %d", got, want)
			}
		})
	}
}
