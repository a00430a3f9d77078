package budget

import (
	"runtime"
	"strings"
	"testing/synctest"
	"time"
)

// resolution is the time within which wake-ups count as one of the process.
const resolution = 50 * time.Millisecond

// Wakeups lets virtual time pass in a synctest bubble. It returns how often the process had to wake up, and how often
// its goroutines did. No other test may run meanwhile.
func Wakeups(period time.Duration) (process, goroutines int) {
	runtime.SetBlockProfileRate(1)
	defer runtime.SetBlockProfileRate(0)
	// The profile has only the waits that began after it, so the first period does not count.
	time.Sleep(period)
	synctest.Wait()
	first := waits()
	last := first
	for range period / resolution {
		time.Sleep(resolution)
		synctest.Wait()
		if now := waits(); now > last {
			process++
			last = now
		}
	}
	return process, last - first
}

// waits returns how many waits for a channel, a timer's too, have ended. It misses time.Sleep.
func waits() (total int) {
	n, _ := runtime.BlockProfile(nil)
	records := make([]runtime.BlockProfileRecord, n+64)
	n, _ = runtime.BlockProfile(records)
	for _, r := range records[:n] {
		if !isLock(r.Stack()) {
			total += int(r.Count)
		}
	}
	return total
}

// isLock reports whether a stack waited for a mutex. Whether goroutines of one wake-up collide there is up to the
// scheduler.
func isLock(stack []uintptr) bool {
	top, _ := runtime.CallersFrames(stack).Next()
	return strings.Contains(top.Function, "Mutex).")
}
