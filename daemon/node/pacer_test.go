package node

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
	"time"
)

func currentGCPercent() int {
	s := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	metrics.Read(s)
	return int(s[0].Value.Uint64())
}

func TestPaceFollowsAGrowingHeapWithoutATick(t *testing.T) {
	t.Setenv("GOGC", "")
	defer debug.SetGCPercent(currentGCPercent())
	defer startPacer().stop()
	large := make([]byte, 32<<20)
	for deadline := time.Now().Add(time.Minute); currentGCPercent() != 100; runtime.GC() {
		if time.Now().After(deadline) {
			t.Fatalf("GOGC is %d with a large heap, want 100", currentGCPercent())
		}
	}
	runtime.KeepAlive(large)
}

func TestOperatorsGOGCStays(t *testing.T) {
	t.Setenv("GOGC", "50")
	defer debug.SetGCPercent(debug.SetGCPercent(50))
	p := startPacer()
	defer p.stop()
	p.set(1 << 20)
	if got := currentGCPercent(); got != 50 {
		t.Errorf("GOGC is %d, want 50", got)
	}
}

func TestGCPercent(t *testing.T) {
	for live, want := range map[uint64]int{0: 300, 4 << 20: 300, 8 << 20: 200, 16 << 20: 100, 1 << 30: 100} {
		if got := gcPercent(live, false); got != want {
			t.Errorf("%d live bytes: %d, want %d", live, got, want)
		}
	}
	for live, want := range map[uint64]int{0: 1200, 16 << 20: 400, 64 << 20: 100, 1 << 30: 100} {
		if got := gcPercent(live, true); got != want {
			t.Errorf("%d live bytes, starved: %d, want %d", live, got, want)
		}
	}
}
