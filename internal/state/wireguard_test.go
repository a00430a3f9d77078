package state

import (
	"bytes"
	"net/netip"
	"strings"
	"testing"
)

func TestBrokenWireGuardRecords(t *testing.T) {
	endpoint := func(s string) func(*WireGuard) {
		return func(w *WireGuard) { w.Public = []netip.AddrPort{netip.MustParseAddrPort(s)} }
	}
	for name, c := range map[string]struct {
		change func(*WireGuard)
		want   string
	}{
		"whole":              {func(*WireGuard) {}, ""},
		"short key":          {func(w *WireGuard) { w.PublicKey = w.PublicKey[1:] }, "31 bytes"},
		"key of zeros":       {func(w *WireGuard) { w.PublicKey = make([]byte, 32) }, "public key"},
		"no tunnel address":  {func(w *WireGuard) { w.Addr = netip.Addr{} }, "tunnel address"},
		"loopback endpoint":  {endpoint("127.0.0.1:22"), "no host"},
		"link-local":         {endpoint("169.254.0.1:80"), "no host"},
		"multicast endpoint": {endpoint("224.0.0.1:7947"), "no host"},
		"port 0":             {endpoint("198.18.0.2:0"), "no host"},
		"relay":              {func(w *WireGuard) { w.Relays = []NodeID{"x"} }, "node ID"},
	} {
		w := WireGuard{PublicKey: bytes.Repeat([]byte{9}, 32), Addr: netip.MustParseAddr("240.0.0.1"), Port: 7947}
		c.change(&w)
		if err := w.Validate(); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
}

func TestTunnelAddrsAreHostsOfTheRange(t *testing.T) {
	small := netip.MustParsePrefix("172.31.0.0/16")
	for _, in := range []netip.Prefix{DefaultTunnelRange, small} {
		for i := range 20_000 {
			for _, a := range TunnelAddrs(NodeID(rune(i)), in) {
				if !in.Contains(a.Prev()) || !in.Contains(a.Next()) {
					t.Fatalf("%s is no host of %s", a, in)
				}
			}
		}
	}
}
