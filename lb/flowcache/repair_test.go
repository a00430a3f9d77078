package flowcache

import (
	"errors"
	"net/netip"
	"testing"
)

// recorder counts repairs.
type recorder struct {
	Conntrack
	open, reset int
	err         error
}

func (r *recorder) Repair(open, reset []Connection) error {
	r.open += len(open)
	r.reset += len(reset)
	return r.err
}

func TestRepairSchedule(t *testing.T) {
	c := Connection{netip.MustParseAddrPort("10.0.0.10:4000"), netip.MustParseAddrPort("10.96.0.30:80")}
	busy, reset := map[Connection]bool{c: false}, map[Connection]bool{c: true}
	conntrack := new(recorder)
	r := repairer{conntrack: conntrack}
	for _, step := range []struct {
		what        string
		reported    map[Connection]bool
		rounds      int
		err         error
		open, reset int
	}{
		{what: "a new connection", reported: busy, rounds: 1, open: 1},
		{what: "it stays busy", reported: busy, rounds: 2 * repairAgain, open: 2},
		{what: "conntrack fails as it falls idle", rounds: 2, err: errors.New("no memory"), open: 2},
		{what: "conntrack works again", rounds: 5, open: 1},
		{what: "it is busy again", reported: busy, rounds: 2, open: 1},
		{what: "it is reset", reported: reset, rounds: 1, reset: 1},
		{what: "it has gone", rounds: 5},
	} {
		*conntrack = recorder{err: step.err}
		for range step.rounds {
			r.round(step.reported)
		}
		if conntrack.open != step.open || conntrack.reset != step.reset || !errors.Is(r.err(), step.err) {
			t.Errorf("%s: %+v and %v, want %d open and %d reset", step.what, conntrack, r.err(), step.open, step.reset)
		}
	}
}
