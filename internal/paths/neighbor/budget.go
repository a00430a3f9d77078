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

// Class is the urgency of a packet. Its value is how much of the budget it leaves to more urgent ones.
type Class uint8

// The classes.
const (
	// Urgent packets end an outage, or decide about one.
	Urgent Class = 0
	// Routine packets look for a fault.
	Routine Class = 1
	// Spare packets make a result more certain.
	Spare Class = 2
	// Background packets refresh what neighbours know. They may go on for long, so they leave room for a failover.
	Background Class = 4
)

// Budget bounds the ARP and neighbour discovery packets of each interface, in any one second and in both IP versions
// together. It is safe for concurrent use. The nil Budget has no bound.
type Budget struct {
	own     int       // packets of the daemon
	settled time.Time // the end of startTime

	mu      sync.Mutex
	slots   map[int][]slot    // by interface index
	cleared map[int]time.Time // until when only Urgent packets pass
}

// slot is the time in which a packet counts against the budget.
type slot struct {
	from, until time.Time
	expected    bool // see ExpectReply
}

// NewBudget returns a Budget of some packets a second, but no less than DefaultRate.
func NewBudget(rate int) *Budget {
	return &Budget{own: max(rate, DefaultRate) - kernelShare, settled: time.Now().Add(startTime),
		slots: map[int][]slot{}, cleared: map[int]time.Time{}}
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
	allowed := b.hasRoom(slots, c, now) && (c == Urgent || !now.Before(b.cleared[link]))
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
	reply := slot{from: now.Add(replyEarliest - time.Second), until: now.Add(replyLatest + slotTime), expected: true}
	b.slots[link] = append(b.slots[link], reply)
}

// Clear makes room for a failover that is likely to follow. For a second, only Urgent packets pass, and they do not
// wait for the replies to earlier announcements.
func (b *Budget) Clear(link int) {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.cleared[link] = time.Now().Add(slotTime)
	b.slots[link] = slices.DeleteFunc(b.slots[link], func(s slot) bool { return s.expected })
}

// Next returns the earliest time at which Take may succeed.
func (b *Budget) Next(link int, c Class) time.Time {
	now := time.Now()
	if b == nil {
		return now
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if c != Urgent && now.Before(b.cleared[link]) {
		return b.cleared[link]
	}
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
