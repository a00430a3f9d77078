package state

import (
	"slices"
	"time"
)

// How many overwritten values are remembered, and for how long.
const (
	maxLosses = 1024
	lossAge   = 24 * time.Hour
)

// Loss is a value of a Cluster record that was overwritten by a node that had not
// seen it: a change is lost although no one decided so. It is dropped with the next
// write that saw the winner and changes it.
type Loss struct {
	ID            ID
	Winner, Loser Record
	At            time.Time // when it was noticed here
}

// Losses returns the values that were overwritten unseen, oldest first. Each
// replica has those that it saw itself.
func (sn *Snapshot) Losses(now time.Time) []Loss {
	i := slices.IndexFunc(sn.losses, func(l Loss) bool { return now.Sub(l.At) < lossAge })
	if i < 0 {
		return nil
	}
	return sn.losses[i:]
}

// noBase is the Base of a record whose writer knew of no version before.
const noBase HLC = 1

// baseOf is the Base of a version that replaces old.
func baseOf(old *Record) HLC {
	if old == nil {
		return noBase
	}
	return old.Version.HLC
}

// compete notes what became of two versions of one record, in any order.
func (b *batch) compete(a, z *Record) {
	if a.ID.Class != Cluster || a.Version == z.Version {
		return
	}
	win, lose := a, z
	if Compare(Cluster, a.Version, z.Version) < 0 {
		win, lose = z, a
	}
	b.settled(win)
	if win.descendsFrom(lose.Version) || sameContent(win, lose) || !worthReporting(win, lose) {
		return
	}
	for _, l := range b.next.losses {
		if l.ID == lose.ID && l.Loser.Version == lose.Version {
			return
		}
	}
	// The list is lost at a restart, the log is not.
	b.s.logger.Info("concurrent write lost", "record", lose.ID.String(), "node", string(lose.Version.Node),
		"winner", string(win.Version.Node))
	list := append(b.next.losses, Loss{ID: win.ID, Winner: *win, Loser: *lose, At: b.s.clock.wall().Time()})
	b.next.losses = list[max(0, len(list)-maxLosses):]
	b.touched = true
}

func sameContent(a, b *Record) bool {
	return a.Deleted == b.Deleted && string(a.Value) == string(b.Value)
}

// worthReporting leaves out results of checks and bookkeeping, which would push lost commands off the list.
func worthReporting(win, lose *Record) bool {
	if win.ID.Kind == KindApplied {
		a, ok1 := valueOf[Applied](win)
		z, ok2 := valueOf[Applied](lose)
		return ok1 && ok2 && a.Owner != z.Owner
	}
	return win.ID.Kind != KindHealth
}

// settled forgets what lost against versions that the writer of r had seen.
func (b *batch) settled(r *Record) {
	over := func(l Loss) bool { return l.ID == r.ID && r.Base >= l.Winner.Version.HLC && !sameContent(r, &l.Winner) }
	if r.Base > noBase && slices.ContainsFunc(b.next.losses, over) {
		b.next.losses = slices.DeleteFunc(slices.Clone(b.next.losses), over)
		b.touched = true
	}
}
