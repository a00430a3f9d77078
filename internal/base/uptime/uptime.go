// Package uptime has clocks that NTP never steps. A host without a hardware clock boots with a wrong time of day.
package uptime

import (
	"time"

	"golang.org/x/sys/unix"
)

// Host returns the time since the host booted, including its sleep. All processes read the same.
func Host() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &t) // Linux has it since 2.6.39
	return time.Duration(t.Nano())
}

// origin lies in the past, so that no stamp is zero.
var origin = time.Now().Add(-time.Second)

// Stamp turns a reading of time.Now into nanoseconds of the monotonic clock, which fit an atomic integer.
func Stamp(t time.Time) int64 { return int64(t.Sub(origin)) }
