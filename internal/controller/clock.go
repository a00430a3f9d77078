package controller

import (
	"sync"
	"time"
)

// maxSkew is from where on a difference to the peers' clocks is no longer put
// down to measurement and ordinary drift.
const maxSkew = time.Minute

// skewEvery is how long one look at the peers' clocks is good for.
const skewEvery = time.Second

// Clock is the time by which leases end, which must be the same on all nodes. A
// node whose clock was set a day ahead would otherwise end the leases of all
// others, and give their addresses out again. The zero
// value is the local clock; it is safe for concurrent use once in use.
type Clock struct {
	// Skews returns the median of how far the peers' clocks are ahead of ours,
	// and how many peers that is of; nil: there are none.
	Skews func() (median time.Duration, peers int)
	Local func() time.Time // nil: time.Now

	mu    sync.Mutex
	at    time.Time
	ahead time.Duration
}

// Now returns the local time, corrected where it is far from the peers'.
func (c *Clock) Now() time.Time {
	now := time.Now()
	if c.Local != nil {
		now = c.Local()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if since := now.Sub(c.at); c.at.IsZero() || since < 0 || since >= skewEvery {
		c.at = now
		if c.Skews != nil {
			c.ahead = correction(c.Skews())
		}
	}
	return now.Add(c.ahead)
}

// correction is what to add to our clock. Most of several peers are right
// where we differ. With a single peer it is unknown which of the two clocks is
// wrong. Then the one that is behind counts, because a lease that is kept too long
// does no harm.
func correction(median time.Duration, peers int) time.Duration {
	if median.Abs() < maxSkew || peers == 1 && median > 0 {
		return 0
	}
	return median
}
