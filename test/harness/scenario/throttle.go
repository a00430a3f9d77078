package scenario

import (
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Throttle lets a process run for 20 ms in each 400, until resume is called.
func Throttle(pid int) (resume func()) {
	var done atomic.Bool
	var wg sync.WaitGroup
	wg.Go(func() {
		for !done.Load() {
			_ = unix.Kill(pid, unix.SIGSTOP)
			time.Sleep(380 * time.Millisecond)
			_ = unix.Kill(pid, unix.SIGCONT)
			time.Sleep(20 * time.Millisecond)
		}
	})
	return func() { done.Store(true); wg.Wait() }
}
