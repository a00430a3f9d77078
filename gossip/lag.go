package gossip

import (
	"math"
	"sync"
	"time"

	"nodenet/internal/base/reconcile"
)

// A node that is short of CPU reads responses late, and would blame its peers. So it measures how late its own timer
// fires, adds slack to its timeouts, and puts off optional work. The idea is the local health of Lifeguard (Dadgar,
// Phillips and Currey, 2017).
const (
	leastLag    = 50 * time.Millisecond // less is normal
	lagHalfLife = 4 * time.Second
	slackFactor = 8 // a request and its response wait for the CPU several times
	// A node is starved while it has lately lost this much time.
	starvedLag = 6 * time.Second
	maxSlack   = 20 * time.Second
)

// A node is behind from a late tick on, until most are on time again.
const (
	latePoints = 2 // for a late tick; one that is on time takes one away
	maxPoints  = 5 * latePoints
)

// lag measures how late this process runs. The zero value is ready; it is safe for concurrent use.
type lag struct {
	mu     sync.Mutex
	due    time.Time     // of the next tick; zero: there was none yet
	at     time.Time     // of the last tick
	peak   time.Duration // the slack then
	lost   time.Duration // sum of the recent ticks' delays
	points int
}

// tick notes that the timer has fired, and when it is due again.
func (l *lag) tick(interval time.Duration) {
	slack, now := l.slack(), time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.due.IsZero() {
		l.lost = decay(l.lost, min(now.Sub(l.at), 2*time.Second)) + min(max(now.Sub(l.due), 0), maxSlack)
		change := -1
		if now.Sub(l.due) >= reconcile.LateTimer {
			change = latePoints
		}
		l.points = min(max(l.points+change, 0), maxPoints)
	}
	l.due, l.at, l.peak = now.Add(interval), now, slack
}

func decay(d, elapsed time.Duration) time.Duration {
	return time.Duration(float64(d) * math.Exp2(-float64(elapsed)/float64(lagHalfLife)))
}

// starved reports whether this process was lately stopped for seconds.
func (l *lag) starved() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lost > starvedLag
}

// behind reports whether this process gets too little CPU.
func (l *lag) behind() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.points >= latePoints
}

// Slack returns the time to add to timeouts because this node is short of CPU; 0: it is on time.
func (g *Gossip) Slack() time.Duration { return g.lag.slack() }

// slack returns the time to add to timeouts; 0: this node is on time. An overdue tick counts at once, because after a
// freeze any goroutine may run first.
func (l *lag) slack() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.due.IsZero() {
		return 0
	}
	if d := max(decay(l.peak, time.Since(l.at)), slackFactor*min(time.Since(l.due), maxSlack)); d >= slackFactor*leastLag {
		return min(d, maxSlack)
	}
	return 0
}

// Busy reports whether this node is short of CPU in a large cluster. Work that involves other nodes and can wait
// should wait then.
func (g *Gossip) Busy() bool { return g.Backoff() > 0 }

// Backoff returns for how long a busy node puts off such work; 0: it is not busy.
func (g *Gossip) Backoff() time.Duration {
	if !g.large() {
		return 0
	}
	return g.lag.slack()
}
