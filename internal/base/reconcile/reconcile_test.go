package reconcile

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"nodenet/test/harness/bubble"
)

// world is what a test's loop keeps equal to the desired number.
type world struct {
	is     int
	passes []Why
	fail   int // passes that fail from now on
	crash  bool
	again  time.Duration // returned once
	resets int
}

func (w *world) apply(_ context.Context, d int, why Why) (time.Duration, error) {
	w.passes = append(w.passes, why)
	if w.crash {
		w.crash = false
		panic("index out of range")
	}
	if w.fail > 0 {
		w.fail--
		return 0, errors.New("no permission")
	}
	w.is = d
	again := w.again
	w.again = 0
	return again, nil
}

// start runs a loop in a bubble of virtual time until the test ends.
func start(t *testing.T, w *world, o Options[int]) *Loop[int] {
	o.Apply, o.Reset = w.apply, func() { w.resets++ }
	l := New(o)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- l.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
	})
	return l
}

func TestApplies(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var w world
		l := start(t, &w, Options[int]{})
		for rev := range uint64(3) {
			l.Set(rev+1, int(rev)*10)
			if err := l.Wait(t.Context(), rev+1); err != nil || w.is != int(rev)*10 {
				t.Fatalf("revision %d: world %d, %v", rev+1, w.is, err)
			}
		}
		if s := l.Status().Line(); !s.OK || s.Applied != 3 || s.Desired != 3 {
			t.Errorf("status %+v", s)
		}
	})
}

func TestSameCostsNothing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var w world
		l := start(t, &w, Options[int]{Same: func(a, b int) bool { return a == b }})
		l.Set(1, 7)
		_ = l.Wait(t.Context(), 1)
		l.Set(2, 7)
		if err := l.Wait(t.Context(), 2); err != nil || len(w.passes) != 1 {
			t.Errorf("%d passes, %v", len(w.passes), err)
		}
	})
}

func TestRetries(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := world{fail: 3}
		l := start(t, &w, Options[int]{Fix: func(error) string { return "run as root" }})
		l.Set(1, 7)
		synctest.Wait()
		if s := l.Status().Line(); s.OK || s.Error != "no permission" || s.Fix != "run as root" {
			t.Errorf("after a failure: %+v", s)
		}
		began := time.Now()
		_ = l.Wait(t.Context(), 1)
		if took := time.Since(began); took != 700*time.Millisecond || w.is != 7 {
			t.Errorf("world %d after %s, want 7 after 100, 200 and 400 ms", w.is, took)
		}
	})
}

func TestPanicStartsFromScratch(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := world{crash: true}
		l := start(t, &w, Options[int]{})
		l.Set(1, 7)
		synctest.Wait()
		if s := l.Status().Line(); s.OK || w.resets != 1 {
			t.Errorf("after a panic: %+v, %d resets", s, w.resets)
		}
		_ = l.Wait(t.Context(), 1)
		if s := l.Status().Line(); !s.OK || w.is != 7 {
			t.Errorf("afterwards: %+v, world %d", s, w.is)
		}
	})
}

func TestEventsAreCoalesced(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var w world
		l := start(t, &w, Options[int]{})
		l.Set(1, 7)
		synctest.Wait()
		for range 50 {
			l.Wake()
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if n := len(w.passes) - 1; n < 4 || n > 6 || w.passes[1] != Woken {
			t.Errorf("%d passes for events over half a second, want one each 100 ms: %v", n, w.passes)
		}
		// A new state does not wait for the gap.
		l.Wake()
		synctest.Wait()
		began := time.Now()
		l.Set(2, 8)
		_ = l.Wait(t.Context(), 2)
		if w.is != 8 || time.Since(began) != 0 {
			t.Errorf("world %d after %s", w.is, time.Since(began))
		}
	})
}

func TestTicks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := world{again: 3 * time.Second}
		l := start(t, &w, Options[int]{Tick: 10 * time.Second})
		time.Sleep(time.Minute)
		synctest.Wait()
		if len(w.passes) != 0 {
			t.Errorf("passes without a desired state: %v", w.passes)
		}
		l.Set(1, 7)
		synctest.Wait()
		time.Sleep(24 * time.Second)
		synctest.Wait()
		if want := []Why{Changed, Tick, Tick, Tick}; len(w.passes) != 4 || w.passes[1] != want[1] {
			t.Errorf("passes %v, want %v", w.passes, want)
		}
	})
}

// TestEventsDoNotStarveTicks: what changes every few seconds is verified as
// often as what never does.
func TestEventsDoNotStarveTicks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var w world
		l := start(t, &w, Options[int]{Tick: 10 * time.Second})
		l.Set(1, 7)
		for range 17 {
			time.Sleep(3 * time.Second)
			l.Wake()
		}
		synctest.Wait()
		ticks := 0
		for _, why := range w.passes {
			if why == Tick {
				ticks++
			}
		}
		if ticks != 5 {
			t.Errorf("%d ticks in 51 s, want 5: %v", ticks, w.passes)
		}
	})
}

func TestWaitEnds(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := start(t, new(world), Options[int]{})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := l.Wait(ctx, 1); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Wait: %v", err)
		}
	})
}

// Without Run, each call makes one pass.
func TestPassByHand(t *testing.T) {
	w := world{fail: 1}
	l := New(Options[int]{Apply: w.apply})
	l.Set(1, 7)
	passed := l.Passed()
	if err := l.Pass(t.Context()); err == nil {
		t.Error("the first pass succeeded")
	}
	<-passed
	if err := l.Pass(t.Context()); err != nil || w.is != l.Desired() {
		t.Errorf("world %d, %v", w.is, err)
	}
	_ = l.Pass(t.Context())
	if want := []Why{Changed, Changed, Tick}; !slices.Equal(w.passes, want) {
		t.Errorf("passes %v, want %v", w.passes, want)
	}
}

// A state that is set as a pass for an event begins is applied as a new one.
func TestSetWhileWoken(t *testing.T) {
	var w world
	l := New(Options[int]{Apply: w.apply})
	l.Set(1, 7)
	if _, err := l.pass(t.Context(), Woken); err != nil || !slices.Equal(w.passes, []Why{Changed}) {
		t.Errorf("passes %v, %v; want one for a change", w.passes, err)
	}
}
