package reconcile

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"nodenet/test/harness/bubble"
)

func TestBudget(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		pass, again    time.Duration
		events, urgent bool
		want           int64 // passes in a minute
	}{
		"short passes":      {pass: 0, want: 3000},
		"long passes":       {pass: 30 * ms, want: 200},
		"starved":           {pass: 1000 * ms, want: 20},
		"events":            {pass: 30 * ms, events: true, want: 200},
		"all are urgent":    {pass: 30 * ms, urgent: true, want: 400},
		"timers still fire": {pass: 100 * ms, again: 500 * ms, want: 120},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var passes atomic.Int64
				l := New(Options[int]{Tick: time.Hour, Apply: func(ctx context.Context, _ int, _ Why) (time.Duration, error) {
					passes.Add(1)
					select {
					case <-time.After(c.pass):
					case <-ctx.Done():
					}
					return c.again, nil
				}, Urgent: func(_, _ int) bool { return c.urgent }})
				go func() { _ = l.Run(t.Context()) }()
				var rev uint64
				set := func() { rev++; l.Set(rev, 0) }
				stream := func() int64 {
					for range time.Minute / (5 * ms) {
						if c.events {
							l.Wake()
						} else {
							set()
						}
						time.Sleep(5 * ms)
					}
					return passes.Swap(0)
				}
				set()
				stream()
				if got := stream(); got < c.want-1 || got > c.want+1 {
					t.Errorf("%d passes in a minute, want %d", got, c.want)
				}

				for i := range 3 { // the first may find a pass running
					began := time.Now()
					set()
					synctest.Wait()
					if err := l.Wait(t.Context(), rev); err != nil || i > 0 && time.Since(began) != c.pass {
						t.Errorf("a command waited for %s, want %s: %v", time.Since(began), c.pass, err)
					}
				}

				time.Sleep(credit + mostRest + 200*ms)
				for i := range 3 {
					set()
					time.Sleep(c.pass)
					synctest.Wait()
					if l.Status().Line().Applied != rev {
						t.Errorf("change %d after a quiet time was delayed", i+1)
					}
				}
			})
		})
	}
}
