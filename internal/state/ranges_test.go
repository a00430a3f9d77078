package state

import (
	"fmt"
	"net/netip"
	"testing"

	"nodenet/spec"
)

// TestRangesOfANetwork: a network has the ranges of all Nodefiles and those in which
// workloads are left, but none that has the address of a node.
func TestRangesOfANetwork(t *testing.T) {
	pfx := netip.MustParsePrefix
	for name, tt := range map[string]struct {
		other, former, want string
	}{
		"all agree":                {"10.244.0.0/16", "", "[10.244.0.0/16]"},
		"the other has changed":    {"10.50.0.0/16", "", "[10.244.0.0/16 10.50.0.0/16]"},
		"both have changed":        {"10.244.0.0/16", "10.9.0.0/16", "[10.244.0.0/16 10.9.0.0/16]"},
		"the other has a mistake":  {"192.168.0.0/16", "", "[10.244.0.0/16]"},
		"one of two ranges is new": {"10.50.0.0/16", "10.9.0.0/16", "[10.244.0.0/16 10.9.0.0/16 10.50.0.0/16]"},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := newClaimant(1), newClaimant(2)
			recs := []Record{a.self(t, "a", "192.168.1.1"), b.self(t, "b", "192.168.1.2"), a.network(t),
				b.rec(t, KindNetwork, "pods", spec.Network{Name: "pods", Prefix: pfx(tt.other), Overlay: spec.OverlayVXLAN})}
			if tt.former != "" {
				p := pfx(tt.former)
				recs = append(recs, a.rec(t, KindBlock, "pods/old", Block{Network: "pods", Prefix: netip.PrefixFrom(p.Addr(), 24), Range: p, Gateway: p.Addr().Next()}))
			}
			n := viewOf(t, a.id, nil, recs...).Networks[0]
			if got := fmt.Sprint(n.Ranges()); got != tt.want {
				t.Errorf("ranges %s, want %s", got, tt.want)
			}
			if len(n.Own) != 0 || len(n.Subnets()) != min(1, len(tt.former)) {
				t.Errorf("own blocks %v, on the bridge %v", n.Own, n.Subnets())
			}
		})
	}
}
