package lb

import (
	"net/netip"
	"testing"

	"nodenet/lb/filter"
	"nodenet/lb/nft"
)

// Consecutive networks share rules and elements, and the VNIs beside them stay open for other programs.
func TestBoundaryOfManyNetworks(t *testing.T) {
	l := testLocal()
	outsiders := []netip.Prefix{pfx("198.51.100.0/24")}
	for i := range 200 {
		network := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 120, byte(i), 0}), 24)
		l.Boundary.Ungranted = append(l.Boundary.Ungranted, filter.Pair{From: outsiders, To: []netip.Prefix{network}})
		l.Boundary.Tunnels = append(l.Boundary.Tunnels, filter.Tunnel{Port: 4789, VNI: 1199 - uint32(i)})
	}
	l.Boundary.Tunnels[99].Senders = outsiders
	l.Boundary.Tunnels = append(l.Boundary.Tunnels, filter.Tunnel{Port: 4789, VNI: 1201},
		filter.Tunnel{Port: 8472, VNI: 1200})
	s := newSpace(t)
	table, _ := syncKernel(t, s.kernel(), nil, Derive(testView(), l))
	rs := table.Ruleset()

	if rules := rs.Table("inet").Chain("tunnel").Rules; len(rules) != 4 {
		t.Errorf("chain tunnel has %d rules, want one for the senders and three for the VNIs", len(rules))
	}
	full := table.full()
	if elems := full.Table("inet").Set("ungranted").Elems; len(elems) != 1 {
		t.Errorf("set ungranted has %d elements, want 1", len(elems))
	}
	for vni, want := range map[uint32]string{999: "accept", 1000: "drop", 1099: "drop", 1100: "accept", 1199: "drop",
		1200: "accept", 1201: "drop"} {
		p := nft.Packet{In: "eth0", Src: addr("198.51.100.1"), Dst: addr("192.0.2.11"), Proto: nft.UDP, Dport: 4789, VNI: vni}
		if got := nft.Trace(rs, p).Action; got != want {
			t.Errorf("VNI %d: %s, want %s", vni, got, want)
		}
	}
}
