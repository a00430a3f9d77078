package hosts

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
)

// BenchmarkRead reads blocklists and tells what they need in memory.
func BenchmarkRead(b *testing.B) {
	for _, n := range []int{100_000, 1_000_000} {
		for _, kind := range []string{"blocklist", "hosts"} {
			var text strings.Builder
			for i := range n {
				if kind == "hosts" {
					fmt.Fprintf(&text, "10.%d.%d.%d host%d.lan.example\n", i>>16, i>>8&0xFF, i&0xFF, i)
				} else {
					fmt.Fprintf(&text, "0.0.0.0 ads%d.tracker.example\n", i)
				}
			}
			b.Run(fmt.Sprintf("%s-%d", kind, n), func(b *testing.B) {
				var before, after runtime.MemStats
				runtime.GC()
				runtime.ReadMemStats(&before)
				var t *table
				for b.Loop() {
					t, _ = newTable([]byte(text.String()))
				}
				runtime.GC()
				runtime.ReadMemStats(&after)
				b.ReportMetric(float64(after.HeapAlloc-before.HeapAlloc)/float64(n), "B/name")
				runtime.KeepAlive(t)
			})
		}
	}
}
