package host

import (
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/hostaddr"
)

func TestPrimary(t *testing.T) {
	addrs := []hostaddr.Addr{
		{Prefix: netip.MustParsePrefix("192.168.1.5/32"), Link: 2},
		{Prefix: netip.MustParsePrefix("192.168.1.11/24"), Link: 2},
		{Prefix: netip.MustParsePrefix("192.168.1.6/24"), Link: 2, Flags: unix.IFA_F_SECONDARY},
		{Prefix: netip.MustParsePrefix("192.168.1.7/32"), Link: 3}, // keepalived's use_vmac
		{Prefix: netip.MustParsePrefix("192.168.1.12/24"), Link: 4},
		{Prefix: netip.MustParsePrefix("100.64.0.1/32"), Link: 5},
		{Prefix: netip.MustParsePrefix("2001:db8::1/64"), Link: 2},
		{Prefix: netip.MustParsePrefix("2001:db8::2/128"), Link: 2}, // of DHCPv6
	}
	for reached, want := range map[string]string{
		"192.168.1.5": "192.168.1.11", "192.168.1.6": "192.168.1.11", "192.168.1.7": "192.168.1.11",
		"192.168.1.11": "192.168.1.11", "192.168.1.12": "192.168.1.12", "192.168.1.99": "192.168.1.99",
		"100.64.0.1": "100.64.0.1", "2001:db8::2": "2001:db8::2",
	} {
		if got := primaryAmong(addrs, netip.MustParseAddr(reached)); got.String() != want {
			t.Errorf("%s: %s, want %s", reached, got, want)
		}
	}
}
