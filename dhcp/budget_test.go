package dhcp

import (
	"net"
	"testing"

	"nodenet/test/harness/needs"
	"nodenet/test/repo/budget"
)

func TestLeaseBudget(t *testing.T) {
	needs.NoRaceDetector(t, "it empties pools")
	b := newBed(t)
	var client byte
	allocations := testing.AllocsPerRun(50, func() {
		client++
		b.lease(net.HardwareAddr{2, 0, 0, 0, 1, client})
		b.store.Snapshot().View()
	})
	budget.Check(t, "allocations for a lease", int(allocations))
}
