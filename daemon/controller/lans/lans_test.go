package lans

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/internal/paths/neighbor"
	"nodenet/internal/state"
)

func TestLANsOf(t *testing.T) {
	link := func(index int, up bool, addrs ...string) neighbor.Link {
		l := neighbor.Link{Index: index, Name: fmt.Sprintf("if%d", index), MAC: neighbor.MAC{2, 0, 0, 0, 0, byte(index)}, Up: up}
		for _, a := range addrs {
			l.Addrs = append(l.Addrs, netip.MustParsePrefix(a))
		}
		return l
	}
	text := func(list []state.LAN) (out []string) {
		for _, x := range list {
			out = append(out, fmt.Sprintf("%s %x", x.Addr, x.MAC))
		}
		return out
	}
	links := []neighbor.Link{link(7, true, "172.17.0.1/16"), link(3, false, "198.51.100.1/24"), link(2, true, "192.0.2.1/24", "2001:db8::1/64")}
	want := []string{"192.0.2.1/24 020000000002", "2001:db8::1/64 020000000002", "172.17.0.1/16 020000000007"}
	if diff := cmp.Diff(want, text(lansOf(links))); diff != "" {
		t.Errorf("LANs (-want +got):\n%s", diff)
	}
	for i := range 100 {
		links = append(links, link(100+i, true, fmt.Sprintf("10.0.%d.1/24", i)))
	}
	if got := text(lansOf(links)); len(got) != maxLANs || got[0] != want[0] {
		t.Errorf("of a host with 103 links it says %d, the first %s", len(got), got[0])
	}
}
