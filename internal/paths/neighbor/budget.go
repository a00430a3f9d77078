package neighbor

import (
	"slices"
	"sync"
	"time"
)

// DefaultRate is how many packets a second an interface may send. Switches with ARP inspection shut a port above 15.
const DefaultRate = 9

const (
	// kernelShare is left for the kernel's own requests and replies.
	kernelShare = 2
	// In startTime, the kernel gets startShare more, because it resolves the gateway and the peers.
	startShare = 2
	startTime  = 3 * time.Second
	// slotTime is above a second, because a packet leaves a moment after it was counted.
	slotTime = 1050 * time.Millisecond

	// A neighbour verifies a changed entry five seconds after its next use (DELAY_FIRST_PROBE_TIME of RFC 4861; Linux
	// does the same for ARP). Its timers may be half a second late.
	replyEarliest = 5 * time.Second
	replyLatest   = replyEarliest + 500*time.Millisecond
)

// Class is the urgency of a packet. Each leaves one more of the budget to the classes before it.
type Class uint8

// The classes.
const (
	// Urgent packets end an outage, or decide about one.
	Urgent Class = iota
	// Routine packets look for a fault.
	Routine
	// Spare packets repeat what others have said.
	Spare
)

// Budget bounds the ARP and neighbour discovery packets of each interface, in any one second and in both IP versions
// together. It is safe for concurrent use. The nil Budget has no bound.
type Budget struct {
	own     int       // packets of the daemon
	settled time.Time // the end of startTime

	mu    sync.Mutex
	slots map[int][]slot // by interface index
}

// slot is the time in which a packet counts against the budget.
type slot struct{ from, until time.Time }

// NewBudget returns a Budget of some packets a second, but no less than DefaultRate.
func NewBudget(rate int) *Budget {
	return &Budget{own: max(rate, DefaultRate) - kernelShare, settled: time.Now().Add(startTime),
		slots: map[int][]slot{}}
}

// Take counts a packet that the caller sends at once. False: it must wait.
func (b *Budget) Take(link int, c Class) bool {
	if b == nil {
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	slots := slices.DeleteFunc(b.slots[link], func(s slot) bool { return !s.until.After(now) })
	allowed := b.hasRoom(slots, c, now)
	if allowed {
		slots = append(slots, slot{from: now, until: now.Add(slotTime)})
	}
	b.slots[link] = slots
	return allowed
}

// ExpectReply keeps room for the reply that the announcement of a new MAC causes later.
func (b *Budget) ExpectReply(link int) {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	reply := slot{from: now.Add(replyEarliest - time.Second), until: now.Add(replyLatest + slotTime)}
	b.slots[link] = append(b.slots[link], reply)
}

// Next returns the earliest time at which Take may succeed.
func (b *Budget) Next(link int, c Class) time.Time {
	now := time.Now()
	if b == nil {
		return now
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	slots := b.slots[link]
	if b.hasRoom(slots, c, now) {
		return now
	}
	var next time.Time
	if now.Before(b.settled) {
		next = b.settled
	}
	for _, s := range slots {
		if s.until.After(now) && (next.IsZero() || s.until.Before(next)) {
			next = s.until
		}
	}
	return next
}

func (b *Budget) hasRoom(slots []slot, c Class, now time.Time) bool {
	used := 0
	if now.Before(b.settled) {
		used = startShare
	}
	for _, s := range slots {
		if !s.from.After(now) && s.until.After(now) {
			used++
		}
	}
	return used < b.own-int(c)
}
