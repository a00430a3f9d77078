package state

import (
	"fmt"
	"time"
)

// stallTime is how long the committer waits for the disk. Nothing changes in the tables during that time.
const stallTime = 10 * time.Second

// ErrStalled is the error of a disk that hangs.
var ErrStalled = fmt.Errorf("the disk did not complete a write within %s", stallTime)

// diskCall is a write in a goroutine of its own, because a system call on a hanging disk cannot be interrupted.
type diskCall struct {
	began  time.Time
	waited time.Duration // by the committer
	done   chan struct{}
	err    error // set before done is closed
}

func callDisk(write func() error) *diskCall {
	c := &diskCall{began: time.Now(), done: make(chan struct{})}
	go func() {
		c.err = write()
		close(c.done)
	}()
	return c
}

// wait reports whether the call has returned. All waits for one call together take stallTime at most. It counts ticks
// instead of reading the clock, so that a daemon that was frozen does not blame its disk.
func (c *diskCall) wait() bool {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for ; c.waited < stallTime; c.waited += time.Second {
		select {
		case <-c.done:
			return true
		case <-tick.C:
		}
	}
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}
