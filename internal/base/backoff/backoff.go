// Package backoff computes the pauses between the attempts of an operation that keeps failing.
package backoff

import (
	"context"
	"time"
)

// Policy describes pauses that double from First up to Most. It has no state: the caller keeps the last pause, and
// sets it to zero after a success.
type Policy struct {
	First, Most time.Duration
}

// Next returns the pause that follows last. After a pause of zero it is First.
func (p Policy) Next(last time.Duration) time.Duration { return min(max(2*last, p.First), p.Most) }

// Sleep waits for d. It returns false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
