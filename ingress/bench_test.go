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
