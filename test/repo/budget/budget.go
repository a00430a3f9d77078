// Package budget has the limits by which tests notice that nodenet gets slower. They bound counts, which are the same
// on every machine. Times belong to the benchmarks.
//
// A commit that raises a limit says why. One that needs less lowers it.
package budget

import (
	"runtime"
	"testing"
)

// limits are by the name of the count.
var limits = map[string]int{
	// In table nodenet and nodenet-hold, by the tracer. See lb/budget_test.go.
	"rules for an established packet, no service":    10,
	"rules for an established packet, with services": 13,
	"rules for a tunnel's packet, with services":     11,
	"rules for a new connection, no service":         31,
	"rules for a new connection to a service":        47,
	"base chains for an established packet":          6,

	// In `nft list ruleset` on one of three nodes, with a workload and no service. See test/e2e/services.
	"base chains of a default node": 12,
	"lines of the default ruleset":  850, // with the copies in nodenet-hold, which keep filters through a flush

	"allocations for a DNS query":         0,
	"allocations for a blocked DNS query": 0,
	"allocations for a lease":             570, // from DISCOVER to ACK, with the client's messages and the view
	"allocations for an HTTP request":     48,
	"allocations for nodectl --help":      6600,

	// For each of 1000 services.
	"bytes to parse a service": 10_000,
	"bytes to write a service": 6500, // with its view, and 20 readers of the feed and of View.Since

	"allocations for an address among 64 blocks": 24,
	"allocations for the scopes of a network":    40, // of DHCPv4 and DHCPv6

	"commits for 100 leases in 100 ms": 30, // of virtual time

	// Among 1000 records of each kind, with the view. See daemon/node/cost_test.go.
	"records visited for a command":       400,
	"records visited for a peer's change": 50, // among 1000 nodes, with the plans of all components

	// In a minute of virtual time.
	"wake-ups of an idle daemon":             12,
	"wake-ups of its goroutines":             220,
	"wake-ups of gossip on three idle nodes": 6000, // of goroutines, with those of the simulated network
}

// Check fails the test if a count exceeds its limit.
func Check(t testing.TB, name string, count int) {
	t.Helper()
	limit, known := limits[name]
	switch {
	case !known:
		t.Errorf("%s: %d, and no limit: add one in test/repo/budget", name, count)
	case count > limit:
		t.Errorf("%s: %d, and the budget is %d: win it back, or raise it in test/repo/budget and give the reason in the commit",
			name, count, limit)
	default:
		t.Logf("%s: %d of %d", name, count, limit)
	}
}

// Allocated returns the bytes that the whole process allocates while f runs.
func Allocated(f func()) int {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return int(after.TotalAlloc - before.TotalAlloc)
}
