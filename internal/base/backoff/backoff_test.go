package backoff

import (
	"context"
	"slices"
	"testing"
	"time"

	"nodenet/test/harness/bubble"
)

func TestNext(t *testing.T) {
	p := Policy{First: 3, Most: 20}
	var got []time.Duration
	for pause := p.Next(0); len(got) < 5; pause = p.Next(pause) {
		got = append(got, pause)
	}
	if want := []time.Duration{3, 6, 12, 20, 20}; !slices.Equal(got, want) {
		t.Errorf("pauses %v, want %v", got, want)
	}
}

func TestSleep(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		began := time.Now()
		if !Sleep(ctx, 2*time.Second) || time.Since(began) != 2*time.Second {
			t.Errorf("a whole pause of 2 s: interrupted, or over after %s", time.Since(began))
		}
		if Sleep(ctx, time.Hour) || time.Since(began) != 3*time.Second {
			t.Errorf("the context ended after 3 s: not reported, or only after %s", time.Since(began))
		}
	})
}
