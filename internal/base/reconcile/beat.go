package reconcile

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"nodenet/internal/base/backoff"
)

// Waking an idle process costs more than most periodic checks do. So periodic work runs on beats, the multiples of its
// period on one clock, and all work that is due shares one wake-up. The first beat may come at once.
const (
	// Resync is the period for verifying what events should have reported.
	Resync = 30 * time.Second
	// Poll is the period for cheap checks of what causes no event, and must be noticed within seconds.
	Poll = 5 * time.Second
)

// phase shifts all beats of the process, in nanoseconds.
var phase atomic.Int64

// Stagger moves the beats by a random time, so that the nodes of a cluster do not resync together.
func Stagger() { phase.Store(rand.Int64N(int64(time.Hour))) }

// Next returns the time of the next beat of a period.
func Next(period time.Duration) time.Time {
	now := time.Now()
	return now.Add(period - time.Duration(now.UnixNano()+phase.Load())%period)
}

// Until returns the time until the next beat, which is never 0.
func Until(period time.Duration) time.Duration { return max(time.Until(Next(period)), 1) }

// Beat returns a channel that receives once, at the next beat.
func Beat(period time.Duration) <-chan time.Time { return time.After(Until(period)) }

// Sleep waits for the next beat. False: ctx ended first.
func Sleep(ctx context.Context, period time.Duration) bool { return backoff.Sleep(ctx, Until(period)) }
