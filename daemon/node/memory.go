package node

import (
	"context"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"nodenet/internal/base/reconcile"
)

// Go lets the heap grow to twice what is in use, and keeps those pages. That saves collections while there
// is work. A daemon mostly rests, and its host has better uses for the memory then.

const (
	trimTick  = 10 * time.Second
	leastTrim = 2 << 20 // bytes; less is not worth a collection
)

// heapUse is the state of the heap, in bytes.
type heapUse struct {
	allocated uint64 // since the start
	live      uint64 // at the last collection
	held      uint64 // objects, garbage, and free pages that the system has not got back
}

func readHeapUse() heapUse {
	s := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/heap/live:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/free:bytes"}}
	metrics.Read(s)
	return heapUse{s[0].Value.Uint64(), s[1].Value.Uint64(), s[2].Value.Uint64() + s[3].Value.Uint64()}
}

// worthTrimming reports whether the heap has rested since the tick before, and holds much more than is needed.
// trimmed is what it held after the last trim. live alone would not do: the last collection may have been in
// the middle of the work.
func (h heapUse) worthTrimming(before heapUse, trimmed uint64) bool {
	rests := h.allocated-before.allocated < max(leastTrim, h.live/2)
	needed := min(h.live, trimmed)
	return rests && h.held > needed+max(leastTrim, needed/4)
}

// runTrim returns unused memory to the system while the daemon rests. starving signals that it has become short of
// CPU; nil: nothing does.
func runTrim(ctx context.Context, starving <-chan struct{}) error {
	var trimmed uint64
	pace := startPacer()
	defer pace.stop()
	before := readHeapUse()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-starving:
			pace.set(readHeapUse().live)
			continue
		case <-reconcile.Beat(trimTick):
		}
		now := readHeapUse()
		pace.set(now.live)
		if now.worthTrimming(before, trimmed) && !reconcile.Starved() {
			debug.FreeOSMemory()
			trimmed = readHeapUse().held
		}
		before = now
	}
}

// setStarved lets the daemon save CPU while it is short of it.
func (n *Node) setStarved(starved bool) {
	was := reconcile.Starved()
	reconcile.SetStarved(starved)
	if starved && !was {
		reconcile.Wake(n.starving)
	}
}
