package aging

import (
	"runtime/debug"
	"testing"
)

// Collecting garbage less often saves CPU time. Tests that measure the heap collect first.
func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	m.Run()
}
