package state

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

// Peers may have a wrong clock, or be hostile. What they send is checked here,
// so that one of them cannot make this replica refuse the changes of all others.

// ErrHorizon: a peer's horizon is later than any healthy cluster has one.
var ErrHorizon = errors.New("horizon not accepted")

const (
	// maxAhead is how far ahead of our clock a record may be. A later one is
	// refused: its writer could set a reading that no later write can exceed.
	// It is long, because a clock that is years ahead must not split the cluster.
	maxAhead = 100 * 365 * 24 * time.Hour
	// maxCount bounds generations and epochs, which count up by one: they never overflow.
	maxCount = 1 << 63
)

// released is a time before which no correct clock can be: one that was never set does
// not make a replica refuse the records of all others.
var released = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// possible reports a record that no member writes, not even with a wrong clock.
func (s *Store) possible(r *Record) error {
	if err := r.ID.Validate(); err != nil {
		return err
	}
	now := s.clock.wall().Time()
	if now.Before(released) {
		now = released
	}
	if r.Version.HLC > HLCAt(now.Add(maxAhead)) || r.Version.Gen > maxCount {
		return fmt.Errorf("record %s: version %s, generation %d: impossible", r.ID,
			r.Version.HLC.Time().UTC().Format(time.RFC3339), r.Version.Gen)
	}
	if f, ok := r.val.(*Forgotten); ok && f.Epoch > maxCount {
		return fmt.Errorf("record %s: epoch %d: impossible", r.ID, f.Epoch)
	}
	return nil
}

// Latest returns the last reading that a sound clock can show now.
func (s *Store) Latest() HLC { return HLCAt(s.clock.wall().Time().Add(MaxSkew)) }

// CheckHorizon refuses a horizon that is later than now minus the tombstone age.
// Clocks may differ by MaxSkew. The error wraps ErrHorizon.
func (s *Store) CheckHorizon(to HLC) error {
	if latest := HLCAt(s.clock.wall().Time().Add(MaxSkew - s.tombstoneAge)); to > latest {
		return fmt.Errorf("tombstones collected up to %s, but none are due after %s: the clock of the node that did "+
			"so was wrong: %w",
			to.Time().UTC().Format(time.RFC3339), latest.Time().UTC().Format(time.RFC3339), ErrHorizon)
	}
	return nil
}

// provenHorizon also compares a horizon with how far each member has signed that it
// holds all records. A member that has signed no extent yet came after the horizon was raised.
func (s *Store) provenHorizon(sn *Snapshot, to HLC) error {
	if err := s.CheckHorizon(to); err != nil {
		return err
	}
	if to <= sn.Horizon().Before {
		return nil
	}
	members, _ := sn.Members()
	if to > sn.Horizon().Extent && sn.outdated(members, to) {
		return nil
	}
	for _, id := range members {
		if through, ok := sn.signedExtent(id); ok && id != s.self && through < to {
			return fmt.Errorf("tombstones collected up to %s, but node %s holds all records only up to %s: %w",
				to.Time().UTC().Format(time.RFC3339), id.Short(), through.Time().UTC().Format(time.RFC3339),
				ErrHorizon)
		}
	}
	return nil
}

// outdated reports whether this replica's list of members is older than a horizon, so that those which are behind it
// may be long gone. The proof is an extent beyond it, signed by this node before its disk was reset, or by two others.
func (sn *Snapshot) outdated(members []NodeID, horizon HLC) bool {
	beyond := slices.DeleteFunc(slices.Clone(members), func(id NodeID) bool {
		through, ok := sn.signedExtent(id)
		return !ok || through < horizon
	})
	return len(beyond) >= 2 || slices.Contains(beyond, sn.self)
}

// signedExtent returns the extent that a node has published. A node that was declared dead before its first extent
// writes the record with only Back, which says nothing about what it holds.
func (sn *Snapshot) signedExtent(id NodeID) (HLC, bool) {
	synced, ok := Lookup[Synced](sn, syncedID(id))
	if !ok || synced.Through == 0 {
		return 0, false
	}
	return synced.Through, true
}

func syncedID(id NodeID) ID { return ID{Class: Owner, Kind: KindSynced, Owner: id, Key: "self"} }

// HorizonReset is a horizon in the future that this replica gave up.
type HorizonReset struct {
	Was HLC
	At  time.Time
}

// HorizonReset returns the last one of this run, nil when there was none.
func (s *Store) HorizonReset() *HorizonReset { return s.reset.Load() }

// heal gives up a horizon that was raised while the clock was ahead: every new
// record would be older than it, and be refused. It begins at zero again, so that
// what was refused is taken too.
func (b *batch) heal() {
	h := b.horizon()
	if h.Extent > b.s.Latest() {
		h.Extent = 0 // we cannot hold what is not written yet
	}
	if b.s.CheckHorizon(h.Before) != nil {
		b.s.reset.Store(&HorizonReset{Was: h.Before, At: b.s.clock.wall().Time()})
		b.s.logger.Warn("the tombstone horizon was in the future and is given up: this node's clock was wrong when "+
			"it was raised. Records that were refused because of it come again", "horizon", h.Before.Time())
		h.Before, h.Extent = 0, 0
	}
	if h != b.horizon() {
		b.setHorizon(h)
		b.s.catching = 0
	}
}
