package gossip

import (
	"testing"
	"time"

	"nodenet/test/harness/bubble"
	"nodenet/test/repo/budget"
)

func TestIdleBudget(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // what memberlist leaves behind ends by itself
		l := newLab(t)
		l.net = newSimNet(1)
		l.net.loss = 0
		l.allAlive(l.cluster(3, func(o *Options) { o.timings = timings{} })...)
		_, goroutines := budget.Wakeups(time.Minute)
		budget.Check(t, "wake-ups of gossip on three idle nodes", goroutines)
	})
}
