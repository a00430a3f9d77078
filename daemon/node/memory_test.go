package node

import "testing"

func TestMemoryIsReturnedOnlyAtRest(t *testing.T) {
	const mb = 1 << 20
	for name, c := range map[string]struct {
		now  heapUse
		want bool
	}{
		"after a large Nodefile":    {now: heapUse{allocated: mb, live: 40 * mb, held: 90 * mb}, want: true},
		"a small node at rest":      {now: heapUse{allocated: mb, live: 3 * mb, held: 7 * mb}, want: true},
		"collected during the work": {now: heapUse{allocated: mb, live: 110 * mb, held: 120 * mb}, want: true},
		"busy":                      {now: heapUse{allocated: 500 * mb, live: 40 * mb, held: 90 * mb}},
		"little to gain":            {now: heapUse{allocated: mb, live: 40 * mb, held: 45 * mb}},
	} {
		if got := c.now.worthTrimming(heapUse{}, 40*mb); got != c.want {
			t.Errorf("%s: %t, want %t", name, got, c.want)
		}
	}
	if h := readHeapUse(); h.allocated == 0 || h.held == 0 {
		t.Errorf("the runtime reports %+v", h)
	}
}
