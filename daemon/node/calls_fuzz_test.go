package node

import (
	"maps"
	"slices"
	"testing"

	"nodenet/internal/state"
)

// FuzzCalls: whatever another node sends in a call, no handler panics, and the
// tables stay such that a view can be made of them.
func FuzzCalls(f *testing.F) {
	for i := range byte(8) {
		for _, q := range []any{
			map[int]any{}, []any{},
			map[int]any{1: "nodes", 2: "ring", 3: "someone", 4: []byte{10, 0, 0, 0, 8}, 5: 24, 6: []byte{10, 1, 0, 0, 16}},
			map[int]any{1: []any{map[int]any{1: "owner", 2: []int{1, 2}}}, 2: []uint64{1, 2}, 3: []any{map[int]any{1: []any{1, "k"}}}},
			map[int]any{1: "web.default", 2: []byte("sum")},
		} {
			b, err := state.Encode(q)
			if err != nil {
				f.Fatal(err)
			}
			f.Add(i, b)
		}
	}
	f.Fuzz(func(t *testing.T, method byte, body []byte) {
		n := newTestNode(t)
		handlers := n.parts.handlers()
		methods := slices.Sorted(maps.Keys(handlers))
		before := n.Store.Snapshot()
		resp, err := handlers[methods[int(method)%len(methods)]](t.Context(), otherNode(1), body)
		if resp == nil && err == nil {
			t.Error("neither an answer nor an error")
		}
		if after := n.Store.Snapshot(); after.Rev() != before.Rev() {
			after.View()
		}
	})
}
