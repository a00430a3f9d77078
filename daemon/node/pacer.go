package node

import (
	"os"
	"runtime"
	"runtime/debug"
	"sync"

	"nodenet/internal/base/reconcile"
)

// pacer lets a small heap grow further between collections, whose cost is then mostly fixed: each scans all stacks and
// globals. It is safe for concurrent use.
type pacer struct {
	mu      sync.Mutex
	percent int // as in GOGC
	stopped bool
}

// gcPercent returns the growth between two collections for a heap with this many live bytes. A starved daemon trades
// more memory, because one collection takes several of its time slices.
func gcPercent(live uint64, starved bool) int {
	const leastPercent, starvedFactor = 100, 4
	headroom, mostPercent := uint64(16<<20), uint64(300)
	if starved {
		headroom *= starvedFactor
		mostPercent *= starvedFactor
	}
	return int(min(max(100*headroom/max(live, 1), leastPercent), mostPercent))
}

// startPacer begins with the pace of an empty heap. An operator's GOGC comes first.
func startPacer() *pacer {
	p := &pacer{stopped: os.Getenv("GOGC") != ""}
	p.set(0)
	p.awaitCollection()
	return p
}

// stop leaves the pace as it is.
func (p *pacer) stop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stopped = true
}

// set applies the pace for a number of live bytes.
func (p *pacer) set(live uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.stopped {
		p.percent = gcPercent(live, reconcile.Starved())
		debug.SetGCPercent(p.percent)
	}
}

// awaitCollection has the runtime call collected after the next collection, which frees the new object.
func (p *pacer) awaitCollection() {
	object := new(*byte) // one without a pointer could share its memory with live ones
	runtime.AddCleanup(object, (*pacer).collected, p)
}

// collected follows a growing heap. A first sync or a reload can multiply it within a second, and at the pace of a
// small heap the peak would be four times what is live.
func (p *pacer) collected() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stopped {
		return
	}
	p.awaitCollection()
	// Setting it stops all goroutines, so it does not follow each fluctuation: only set raises it.
	if percent := gcPercent(readHeapUse().live, reconcile.Starved()); percent < p.percent {
		p.percent = percent
		debug.SetGCPercent(percent)
	}
}
