package dhcp

import (
	"sync"
	"time"
)

// gatherTime is the longest that a lease waits for others. Clients retransmit after seconds (RFC 2131 §4.1).
const gatherTime = 10 * time.Millisecond

// Gathering lets the leases of a busy server share a commit of the store. A commit costs several times as much as a
// lease in it: the disk is synced, a view is derived, and every component applies it. The store groups only the writes
// that arrive during a sync, and on a fast disk these are few.
//
// The zero value is ready, and safe for concurrent use. It has a timer only while leases wait.
type Gathering struct {
	mu      sync.Mutex
	pending int           // leases between Enter and Leave
	release chan struct{} // closed when the waiting leases go on; nil: none waits
}

// Enter returns when a lease may be written: at once if no other is pending, otherwise together with those that
// arrive within gatherTime. It never waits for another lease to finish. Callers must call Leave.
func (g *Gathering) Enter() {
	if release := g.join(); release != nil {
		<-release
	}
}

// join counts a lease, and returns what it waits for. Nil: nothing.
func (g *Gathering) join() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.pending++
	if g.pending > 1 && g.release == nil {
		g.release = make(chan struct{})
		time.AfterFunc(gatherTime, g.releaseAll)
	}
	return g.release
}

func (g *Gathering) releaseAll() {
	g.mu.Lock()
	defer g.mu.Unlock()
	close(g.release)
	g.release = nil
}

// Leave ends a lease that is written and applied, or has failed.
func (g *Gathering) Leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.pending--
}
