package state

import (
	"context"
	"slices"
)

// Report is Write for facts that hold whether or not they are saved: the result of a check, a workload that ended, the
// contents of the Nodefile. If the disk fails, the ops are published all the same, and saved when it works again. They
// then survive a crash of the daemon (see Spill), but a reboot only on the peers. So they must not allocate anything.
// Ops of class Ring always need the disk. fn may run twice.
func (s *Store) Report(ctx context.Context, fn func(*Snapshot) ([]Op, error)) (uint64, error) {
	r := &request{report: true, write: func(b *batch) error { return b.write(ctx, fn) }}
	err := s.do(ctx, r)
	return r.rev, err
}

// commitReports publishes the reports among the requests of a batch that could not be saved.
func (s *Store) commitReports(reqs []*request, saveErr error) {
	b := s.begin(s.cur.Load())
	b.saveErr = saveErr
	for _, r := range reqs {
		if r.report {
			r.err = r.write(b)
		}
	}
	b.sign()
	s.unsaved = s.unsaved.add(b)
	if len(b.out) > 0 {
		s.spillOwn(b.next)
	}
	s.publish(b)
}

// Spill keeps the reports that the Log lacks, in a place that outlasts the daemon but needs no disk. Without it, a
// daemon that restarts out of reach of its peers would publish again what it had withdrawn.
type Spill interface {
	// Keep replaces what is kept; nil removes it.
	Keep(*Spilled) error
	// Load returns nil if nothing is kept.
	Load() (*Spilled, error)
}

// Spilled is the content of a Spill.
type Spilled struct {
	Saved  Mark     `cbor:"1,keyasint"`           // how far the Log had this node's history
	Own    Delta    `cbor:"2,keyasint"`           // the whole set
	Shared []Record `cbor:"3,keyasint,omitempty"` // unsaved records of the other classes that this node wrote
}

func (s *Store) spillOwn(sn *Snapshot) {
	shared := slices.DeleteFunc(slices.Concat(s.saving.records, s.unsaved.records), func(r Record) bool {
		return r.Version.Node != s.self
	})
	s.keep(&Spilled{Saved: s.saved, Own: sn.Delta(s.self, Mark{}, 0), Shared: shared})
}

// keep writes to the Spill, which may be on the failing disk after all. An error does not hold a report back.
func (s *Store) keep(sp *Spilled) {
	if s.spill == nil || sp == nil && !s.spilled || s.spilling != nil && !s.spilling.wait() {
		return
	}
	failedBefore := s.spilling != nil && s.spilling.err != nil
	s.spilling, s.spilled = callDisk(func() error { return s.spill.Keep(sp) }), sp != nil
	err := ErrStalled
	if s.spilling.wait() {
		err = s.spilling.err
	}
	if err != nil && !failedBefore {
		s.logger.Warn("unsaved changes not kept for a restart: only the peers have them", "err", err)
	}
}

// loadSpill merges the unsaved reports of the last run, as if a peer had sent them. It ignores them if the tables have
// been lost, restored or written since, or belong to another cluster.
func (s *Store) loadSpill() error {
	if s.spill == nil {
		return nil
	}
	sp, err := s.spill.Load()
	if sp == nil {
		return err
	}
	held, own := s.Snapshot().Head(s.self).Mark, sp.Own
	head := Head{Owner: own.Owner, Mark: own.To, Hash: own.Hash, Key: own.Key, Sig: own.Sig}
	if held == (Mark{}) || held.Compare(sp.Saved) < 0 || held.Compare(own.To) > 0 || !s.SignedBy(&head, s.self) {
		return s.spill.Keep(nil)
	}
	s.RaiseEpoch(own.To.Epoch)
	if _, err := s.MergeDelta(own); err != nil {
		return err
	}
	if _, err := s.Merge(sp.Shared, false); err != nil {
		return err
	}
	return s.do(context.Background(), &request{merge: func(*batch) error { s.spilled = true; return nil }})
}
