package state

import (
	"errors"
	"slices"
	"syscall"
	"time"
)

// Log makes changes of the tables durable. Commit returns when they would
// survive a crash; they are all saved, or none. It puts records and heads in the
// place of those with their IDs, then removes records. An empty head need not be
// kept. The Store makes one call at a time.
type Log interface {
	Commit(records []Record, heads []Head, remove []ID) error
}

// NoLog keeps nothing: for tests and simulations.
type NoLog struct{}

// Commit implements Log.
func (NoLog) Commit([]Record, []Head, []ID) error { return nil }

// unsaved are the changes that the Log has yet to get.
type unsaved struct {
	records []Record
	heads   []Head
	remove  []ID // collected tombstones
}

func (u unsaved) add(b *batch) unsaved {
	return unsaved{append(u.records, b.out...), append(u.heads, b.saves...), append(u.remove, b.drops...)}
}

func (u *unsaved) len() int { return len(u.records) + len(u.heads) + len(u.remove) }

// pendingSave is a Commit under way. The zero value is none.
type pendingSave struct {
	call    *diskCall
	unsaved      // the published changes in it
	own     Mark // how far this node's history is published
}

func (p *pendingSave) done() <-chan struct{} {
	if p.call == nil {
		return nil
	}
	return p.call.done
}

// save commits the published changes together with the own ones in b. When
// that fails, the former are tried again later. A head on disk without the records
// up to its mark would be a gap that no peer fills, so they are saved as one.
func (s *Store) save(b *batch) error {
	if s.saving.call != nil {
		if !s.saving.call.wait() {
			return s.saveFailed(ErrStalled)
		}
		s.endBackgroundSave()
	}
	if s.unsaved.len()+len(b.out)+len(b.saves)+len(b.drops) == 0 {
		return nil
	}
	s.beginSave(b)
	err := ErrStalled
	if s.saving.call.wait() {
		err = s.endSave()
	}
	own := b.head(s.self).Mark
	if err == nil {
		s.saved = own
		s.saveSucceeded()
		return nil
	}
	if s.refused.Compare(own) < 0 {
		s.refused = own
	}
	if errors.Is(err, ErrStalled) || errors.Is(err, syscall.EIO) {
		s.unsaved.undo(b)
	}
	return s.saveFailed(err)
}

func (s *Store) beginSave(b *batch) {
	u := s.unsaved.add(b)
	// A record that was written again in the meantime stays.
	remove := slices.DeleteFunc(slices.Clone(u.remove), func(id ID) bool { return b.get(id) != nil })
	call := callDisk(func() error { return s.log.Commit(u.records, u.heads, remove) })
	s.saving, s.unsaved = pendingSave{call, s.unsaved, b.cur.Head(s.self).Mark}, unsaved{}
}

// endSave takes the result of a Commit that has returned.
func (s *Store) endSave() error {
	p, u := s.saving, s.unsaved
	s.saving = pendingSave{}
	if p.call.err == nil {
		s.saved = p.own
		return nil
	}
	s.unsaved = unsaved{append(p.records, u.records...), append(p.heads, u.heads...), append(p.remove, u.remove...)}
	return p.call.err
}

// undo adds what reverts a refused batch on disk: a write that hung, or whose sync failed, may still get there.
func (u *unsaved) undo(b *batch) {
	ids := slices.Clone(b.drops)
	for i := range b.out {
		ids = append(ids, b.out[i].ID)
	}
	for _, id := range ids {
		if r := b.cur.tables.get(id); r != nil {
			u.records = append(u.records, *r)
		} else {
			u.remove = append(u.remove, id)
		}
	}
	for i := range b.saves {
		h := b.cur.Head(b.saves[i].Owner)
		h.Owner = b.saves[i].Owner // there may have been none
		u.heads = append(u.heads, h)
	}
}

// saveDue saves the published changes. After a failure it does so in the background, and also without changes, to find
// out when the disk works again.
func (s *Store) saveDue() {
	b := s.begin(s.cur.Load())
	if s.SaveError() == nil {
		_ = s.save(b) // logged, and tried again
		return
	}
	s.unsaved.compact()
	if s.saving.call == nil {
		s.beginSave(b)
	}
	s.saveIn(saveRetry)
}

// endBackgroundSave takes the result of a Commit that no request waits for. One that succeeds too late does not show
// that the disk works.
func (s *Store) endBackgroundSave() {
	late := time.Since(s.saving.call.began) >= stallTime
	switch err := s.endSave(); {
	case err != nil:
		_ = s.saveFailed(err)
	case !late:
		s.saveSucceeded()
		fallthrough
	default:
		s.due.Reset(0) // for the changes since it began
	}
}

func (s *Store) saveFailed(err error) error {
	if s.saveErr.Swap(&err) == nil {
		s.logger.Error("records not saved", "err", err)
	}
	s.unsaved.compact()
	s.saveIn(saveRetry)
	return err
}

func (s *Store) saveSucceeded() {
	if s.unsaved.len() == 0 {
		s.keep(nil)
	}
	if s.saveErr.Swap(nil) != nil {
		s.logger.Info("records are saved again")
	}
}

// saveIn sets the timer of the next save, unless it is set.
func (s *Store) saveIn(d time.Duration) {
	if !s.waiting {
		s.due.Reset(d)
		s.waiting = true
	}
}

// compact bounds the changes while the disk stays full.
func (u *unsaved) compact() {
	u.records = dedupe(u.records, func(r *Record) ID { return r.ID })
	u.heads = dedupe(u.heads, func(h *Head) NodeID { return h.Owner })
	u.remove = dedupe(u.remove, func(id *ID) ID { return *id })
}

// dedupe keeps the last of those with one key.
func dedupe[T any, K comparable](list []T, key func(*T) K) []T {
	last := make(map[K]int, len(list))
	for i := range list {
		last[key(&list[i])] = i
	}
	out := list[:0]
	for i := range list {
		if last[key(&list[i])] == i {
			out = append(out, list[i])
		}
	}
	return out
}
