package config

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
)

// A list that is copied for each of its lines shows in the bytes allocated, whatever else the machine does.
func TestTenTimesTheLinesAllocateTenTimesAsMuch(t *testing.T) {
	for name, c := range map[string]struct{ block, line string }{
		"reserve": {"network vms 10.50.0.0/16 {\n dhcp {\n%s}\n}\n", "reserve 10.50.%[1]d.%[2]d vm%[1]d-%[2]d\n"},
		"exclude": {"network vms 10.50.0.0/16 {\n%s}\n", "exclude 10.50.%d.%d/32\n"},
		"backend": {"service web {\n port 80\n%s}\n", "backend 172.20.%d.%d\n"},
		"service": {"%s", "service web%d-%d {\n port 80\n}\n"},
		"publish": {"%s", "publish 1%02d%02d 10.244.0.9:80\n"},
	} {
		allocated := func(n int) float64 {
			var lines strings.Builder
			for i := range n {
				fmt.Fprintf(&lines, c.line, 1+i/90, 2+i%90)
			}
			text := "node {\n name node1\n}\n" + fmt.Sprintf(c.block, &lines)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			if _, err := Parse("Nodefile", strings.NewReader(text), Env{}); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			runtime.ReadMemStats(&after)
			return float64(after.TotalAlloc - before.TotalAlloc)
		}
		// Slices grow in smaller steps once they are long, so the bound is above ten.
		if ratio := allocated(1000) / allocated(100); ratio > 20 {
			t.Errorf("%s: 1000 lines allocate %.0f times as much as 100, want at most 20", name, ratio)
		}
	}
}
