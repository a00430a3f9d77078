package flowcache

import (
	"errors"
	"net/netip"
	"testing"
)

// recorder counts repairs.
type recorder struct {
	Conntrack
	open, reset, revived int
	err                  error
}

func (r *recorder) Repair(open, reset, revived []Connection) error {
	r.revived += len(revived)
	r.open += len(open)
	r.reset += len(reset)
	return r.err
}

func TestRepairSchedule(t *testing.T) {
	c := Connection{netip.MustParseAddrPort("10.0.0.10:4000"), netip.MustParseAddrPort("10.96.0.30:80")}
	busy, reset := map[Connection]event{c: isOpen}, map[Connection]event{c: wasReset}
	conntrack := new(recorder)
	r := repairer{conntrack: conntrack}
	for _, step := range []struct {
		what                 string
		reported             map[Connection]event
		rounds               int
		err                  error
		open, reset, revived int
	}{
		{what: "a new connection", reported: busy, rounds: 1, open: 1},
		{what: "it stays busy", reported: busy, rounds: 2 * repairAgain, open: 2},
		{what: "conntrack fails as it falls idle", rounds: 2, err: errors.New("no memory"), open: 2},
		{what: "conntrack works again", rounds: 5, open: 1},
		{what: "it is busy again", reported: busy, rounds: 2, open: 1},
		{what: "it is reset", reported: reset, rounds: 1, reset: 1},
		{what: "it pauses", rounds: 2},
		{what: "it has ignored the reset", reported: map[Connection]event{c: goesOn}, rounds: 1, revived: 1},
		{what: "but not the next", reported: reset, rounds: 1, reset: 1},
		{what: "it has gone", rounds: 2 * repairAgain},
		{what: "another one has its ports", reported: busy, rounds: 1, open: 1},
	} {
		*conntrack = recorder{err: step.err}
		for range step.rounds {
			r.round(step.reported)
		}
		if want := (recorder{nil, step.open, step.reset, step.revived, step.err}); *conntrack != want || !errors.Is(r.err(), step.err) {
			t.Errorf("%s: %+v and %v, want %+v", step.what, conntrack, r.err(), want)
		}
	}
}
