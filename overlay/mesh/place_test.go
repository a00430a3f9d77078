package mesh

import (
	"testing"
	"time"
)

// TestHiddenRightAfterTheStart: the answer waits for a relay, and for a limited time only.
func TestHiddenRightAfterTheStart(t *testing.T) {
	for name, tt := range map[string]struct{ translated, closed, relayDown, want bool }{
		"public":                {},
		"behind NAT":            {translated: true, closed: true, want: true},
		"with a forwarded port": {translated: true},
		"no relay answers":      {translated: true, closed: true, relayDown: true},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 2, func(t *testing.T, w *world) {
				relay, n := w.nodes[0], w.nodes[1]
				n.kill()
				if tt.relayDown {
					relay.kill()
				}
				w.change(func() { n.translated, n.closed = tt.translated, tt.closed })
				n.start()
				begin := time.Now()
				if got := n.mesh.Hidden(t.Context()); got != tt.want {
					t.Errorf("hidden: %t, want %t", got, tt.want)
				}
				if took := time.Since(begin); (took == locateTime) != tt.relayDown {
					t.Errorf("the answer took %s", took)
				}
			})
		})
	}
}
