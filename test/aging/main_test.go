package aging

import (
	"runtime/debug"
	"testing"
)

// With the default setting, garbage collection takes a third of the time. Tests that measure the heap collect first.
func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	m.Run()
}
