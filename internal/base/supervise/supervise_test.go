package supervise

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"nodenet/test/harness/bubble"
)

// TestLoop: a loop that panics is called again, later each time, until it
// returns by itself.
func TestLoop(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p, end := New("lb", nil), errors.New("end")
		var at []time.Time
		err := p.Loop(t.Context(), func(context.Context) error {
			if at = append(at, time.Now()); len(at) < 4 {
				panic("oops")
			}
			return end
		})
		if err != end || len(at) != 4 {
			t.Fatalf("%d calls, then %v", len(at), err)
		}
		for i := 2; i < len(at); i++ {
			if at[i].Sub(at[i-1]) <= at[i-1].Sub(at[i-2]) {
				t.Errorf("pauses do not grow: %v", at)
			}
		}
		if s := p.Trouble(); !strings.Contains(s, "3 times") || !strings.Contains(s, "oops") {
			t.Errorf("trouble %q", s)
		}
		time.Sleep(calm + time.Second)
		if s := p.Trouble(); s != "" {
			t.Errorf("trouble after a calm time: %q", s)
		}
	})
}

func TestLoopEndsWithContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	if err := New("lb", nil).Loop(ctx, func(context.Context) error { cancel(); panic("oops") }); err != nil {
		t.Error(err)
	}
}

func TestNilPart(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Error("the panic was swallowed")
		}
	}()
	var p *Part
	p.Do(func() { panic("oops") })
}
