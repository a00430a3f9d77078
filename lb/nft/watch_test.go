package nft

import "testing"

// TestWatchGaps: generations as they are told, with those that are known.
func TestWatchGaps(t *testing.T) {
	type step struct {
		gen  uint32
		ours bool
		skip bool // not told, our own
	}
	tests := map[string]struct {
		told     []step
		from, to uint32
		known    bool
		touched  int
	}{
		"all told":              {told: []step{{gen: 5}, {gen: 6, ours: true}, {gen: 7}}, from: 4, to: 7, known: true, touched: 1},
		"before the first":      {told: []step{{gen: 5}}, from: 3, to: 5},
		"one not told":          {told: []step{{gen: 5}, {gen: 7}}, from: 5, to: 7},
		"after one not told":    {told: []step{{gen: 5}, {gen: 7}, {gen: 8}}, from: 6, to: 8, known: true},
		"skipped":               {told: []step{{gen: 5}, {gen: 6, skip: true}, {gen: 7}}, from: 4, to: 7, known: true},
		"skipped first":         {told: []step{{gen: 6, skip: true}, {gen: 7, ours: true}}, from: 6, to: 7, known: true, touched: 1},
		"told late":             {told: []step{{gen: 5}, {gen: 7, skip: true}, {gen: 6, ours: true}, {gen: 8}}, from: 7, to: 8, known: true},
		"around the end of all": {told: []step{{gen: ^uint32(0)}, {gen: 1}, {gen: 2, ours: true}}, from: 1, to: 2, known: true, touched: 1},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			w := newWatch(nil, func() {})
			for _, s := range tt.told {
				if s.skip {
					w.Ours(s.gen)
				} else {
					w.commit(Touch{gen: s.gen}, s.ours, true)
				}
			}
			list, known := w.Between(tt.from, tt.to)
			if known != tt.known || len(list) != tt.touched {
				t.Errorf("known %t, %d touched us; want %t, %d", known, len(list), tt.known, tt.touched)
			}
		})
	}
}
