package state

import (
	"time"
)

// Log makes changes of the tables durable. Commit returns when they would
// survive a crash; they are all saved, or none. It puts records and heads in the
// place of those with their IDs, then removes records. The Store calls it from
// one goroutine.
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

// save commits the waiting changes of peers together with the own ones in b. When
// that fails, the former are tried again later. A head on disk without the records
// up to its mark would be a gap that no peer fills, so they are saved as one.
func (s *Store) save(b *batch) error {
	u := s.unsaved.add(b)
	if u.len() == 0 {
		return nil
	}
	var remove []ID
	for _, id := range u.remove {
		if b.get(id) == nil { // a record that was written again in the meantime stays
			remove = append(remove, id)
		}
	}
	if err := s.log.Commit(u.records, u.heads, remove); err != nil {
		s.saveErr.Store(&err)
		s.logger.Error("records not saved", "records", len(u.records), "err", err)
		s.unsaved.records = dedupe(s.unsaved.records, func(r *Record) ID { return r.ID })
		s.unsaved.heads = dedupe(s.unsaved.heads, func(h *Head) NodeID { return h.Owner })
		s.saveIn(saveRetry)
		return err
	}
	s.unsaved = unsaved{}
	s.saveErr.Store(nil)
	return nil
}

// saveIn sets the timer of the next save, unless it is set.
func (s *Store) saveIn(d time.Duration) {
	if !s.waiting {
		s.due.Reset(d)
		s.waiting = true
	}
}

// dedupe keeps the last of those with one key, so that a disk that stays full
// does not make us grow.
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
