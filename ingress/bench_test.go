package ingress

import (
	"fmt"
	"net/netip"
	"testing"
)

// BenchmarkRequest sends requests over one connection. Neither the client nor the backends allocate memory.
func BenchmarkRequest(b *testing.B) {
	for _, backends := range []int{1, 3} {
		b.Run(fmt.Sprint("backends=", backends), func(b *testing.B) {
			var addrs []netip.AddrPort
			for range backends {
				addrs = append(addrs, frugalBackend(b))
			}
			ask := frugalClient(b, view(b, [][2]string{{"*.example.com/album", "web"}}, service("web", 80, addrs...)))
			b.ReportAllocs()
			for b.Loop() {
				ask()
			}
		})
	}
}

// BenchmarkChoice is the part of a request that chooses among three backends, and counts the response.
func BenchmarkChoice(b *testing.B) {
	addrs := []netip.AddrPort{netip.MustParseAddrPort("10.0.0.1:80"), netip.MustParseAddrPort("10.0.0.2:80"),
		netip.MustParseAddrPort("10.0.0.3:80")}
	r := newTable(view(b, [][2]string{{"/", "web"}}, service("web", 80, addrs...))).find("", "/")
	x := &exchange{Server: New(Options{}), route: r}
	b.ReportAllocs()
	for b.Loop() {
		at, _, _ := x.pick()
		x.attempt = r.outliers.begin(at, true)
		x.attemptSucceeded()
	}
}
