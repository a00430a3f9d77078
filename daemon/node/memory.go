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

// runTrim returns unused memory to the system while the daemon rests.
func runTrim(ctx context.Context) error {
	var trimmed uint64
	pace := startPacer()
	defer pace.stop()
	for before := readHeapUse(); reconcile.Sleep(ctx, trimTick); {
		now := readHeapUse()
		pace.set(now.live)
		if now.worthTrimming(before, trimmed) {
			debug.FreeOSMemory()
			trimmed = readHeapUse().held
		}
		before = now
	}
	return nil
}
