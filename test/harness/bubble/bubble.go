// Package bubble runs tests in virtual time, without a crash of the race detector.
//
// All timers of a bubble share one context of the race detector, which is not safe for two threads. The bubble's root
// runs the timers that are due, but a goroutine that starts or receives from a timer that is already due runs that one
// itself. If both happen at once, the detector corrupts its memory: https://go.dev/issue/78156. One thread rules that
// out. The detector finds races by the order of events, so it needs no second thread.
package bubble

import (
	"runtime"
	"sync"
	"testing"
	"testing/synctest"

	"nodenet/test/harness/needs"
)

// Test is synctest.Test. Under the race detector, the process has one thread for Go code meanwhile.
func Test(t *testing.T, f func(*testing.T)) {
	t.Helper()
	defer Serialize()()
	synctest.Test(t, f)
}

var threads struct {
	sync.Mutex
	bubbles int // that run now
	before  int // GOMAXPROCS without any
}

// Serialize is for a bubble that a library makes. Under the race detector, it sets GOMAXPROCS to 1 until all its
// callers have called done.
func Serialize() (done func()) {
	if !needs.Race {
		return func() {}
	}
	threads.Lock()
	defer threads.Unlock()
	threads.bubbles++
	if threads.bubbles == 1 {
		threads.before = runtime.GOMAXPROCS(1)
	}
	return func() {
		threads.Lock()
		defer threads.Unlock()
		threads.bubbles--
		if threads.bubbles == 0 {
			runtime.GOMAXPROCS(threads.before)
		}
	}
}
