package paths

import (
	"testing"
	"time"
)

func TestDamper(t *testing.T) {
	d := Damper{Base: 30 * time.Second}
	for _, want := range []time.Duration{30, 60, 120, 240, 240} {
		d.Trip()
		d.Recover(time.Second)
		d.Prolong()
		if d.Period() != want*time.Second || d.Good() != 0 {
			t.Fatalf("a period of %s after %s, want %d s after none", d.Period(), d.Good(), want)
		}
		d.Recover(d.Period() + RelapseTime - time.Second)
	}
	d.Recover(time.Second)
	if d.Trip(); d.Period() != d.Base {
		t.Errorf("after a good while: a period of %s", d.Period())
	}
}

func TestLoss(t *testing.T) {
	for sample, want := range map[Sample]bool{{}: false, {100, 100}: false, {100, 91}: false, {100, 90}: true, {4, 3}: true} {
		if got := sample.Lossy(); got != want {
			t.Errorf("%+v is lossy: %t, want %t", sample, got, want)
		}
	}
}
