package gossip

import (
	"testing"
	"time"

	"nodenet/test/harness/bubble"
)

func TestLag(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var l lag
		ticks := func(n int, late time.Duration) {
			for range n {
				time.Sleep(time.Second + late) // virtual
				l.tick(time.Second)
			}
		}
		if ticks(10, time.Millisecond); l.slack() != 0 || l.starved() {
			t.Errorf("on time: slack %s, starved %v", l.slack(), l.starved())
		}
		if ticks(10, 250*time.Millisecond); l.slack() != 2*time.Second || l.starved() {
			t.Errorf("always a little late: slack %s, starved %v", l.slack(), l.starved())
		}
		if time.Sleep(time.Hour); l.slack() != maxSlack {
			t.Errorf("after a freeze, before the timer has run: slack %s", l.slack())
		}
		if ticks(1, 0); !l.starved() {
			t.Error("not starved after a freeze")
		}
		if ticks(30, 0); l.slack() != 0 || l.starved() {
			t.Errorf("recovered: slack %s, starved %v", l.slack(), l.starved())
		}
	})
}
