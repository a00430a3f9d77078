package dhcp

import (
	"net/netip"
	"testing"
	"time"
)

// steppedBed has a host's uptime beside its clock.
type steppedBed struct {
	*bed
	up time.Duration
}

func newSteppedBed(t *testing.T) *steppedBed {
	b := &steppedBed{bed: newBed(t), up: time.Hour}
	b.leases.Boot = Boot{ID: 1, Uptime: func() time.Duration { return b.up }}
	return b
}

// pass lets time pass, with a sweep every minute.
func (b *steppedBed) pass(d time.Duration) {
	for range d / time.Minute {
		b.clock.add(time.Minute)
		b.up += time.Minute
		if _, err := b.leases.Sweep(b.t.Context()); err != nil {
			b.t.Fatal(err)
		}
	}
}

func (b *steppedBed) wantLeft(addr netip.Addr, want time.Duration) {
	b.t.Helper()
	v := b.record(addr)
	if left := time.Unix(v.Expires, 0).Sub(b.clock.Now()); left != want || v.Ended {
		b.t.Errorf("%s has %s left, want %s: %+v", addr, left, want, v)
	}
}

func TestLeasesFollowClockSteps(t *testing.T) {
	for _, step := range []time.Duration{14 * time.Hour, -14 * time.Hour, 30 * 365 * 24 * time.Hour} {
		b := newSteppedBed(t)
		addr := b.lease(macA, hostname("tablet"))
		b.pass(5 * time.Minute)
		b.clock.add(step)
		b.pass(15 * time.Minute)
		b.wantLeft(addr, 40*time.Minute)
		if b.pass(46 * time.Minute); !b.record(addr).Ended {
			t.Errorf("after a step of %s the lease does not end", step)
		}
	}
}

// The leases from before a power cut have the right time, whatever the host boots with.
func TestLeasesOfAnEarlierBoot(t *testing.T) {
	for _, wrong := range []time.Duration{-14 * time.Hour, 14 * time.Hour} {
		b := newSteppedBed(t)
		before := b.lease(macA)
		b.leases.Boot.ID++
		b.up = 0
		b.clock.add(wrong)
		fresh := b.lease(macB)
		b.pass(5 * time.Minute)
		b.clock.add(-wrong)
		b.pass(15 * time.Minute)
		b.wantLeft(before, 40*time.Minute)
		b.wantLeft(fresh, 40*time.Minute)
	}
}
