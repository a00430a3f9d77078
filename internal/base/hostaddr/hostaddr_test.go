package hostaddr

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"

	"nodenet/internal/base/netns"
	"nodenet/internal/base/rtnl"
	"nodenet/test/harness/needs"
)

// Subnets agrees with the standard library, also about an address with a peer.
func TestSubnets(t *testing.T) {
	needs.Root(t, "makes a network namespace")
	err := netns.Alone(func() error {
		lo := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: 1, Name: "lo"}}
		p := func(s string) *net.IPNet { return rtnl.IPNet(netip.MustParsePrefix(s)) }
		err := errors.Join(netlink.LinkSetUp(lo), netlink.AddrAdd(lo, &netlink.Addr{IPNet: p("192.0.2.1/24")}),
			netlink.AddrAdd(lo, &netlink.Addr{IPNet: p("10.0.0.1/32"), Peer: p("10.1.0.0/16")}))
		if err != nil {
			return err
		}
		want, err := net.InterfaceAddrs()
		if got := Subnets(); len(got) < 3 || fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("got %v, want %v", got, want)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
