package state

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
)

// Merged is what became of one delta: how many records were new, or why
// nothing of it was applied.
type Merged struct {
	Applied int
	Err     error
}

// MergeAll is MergeDelta for many deltas. Those of different owners are checked
// on all processors and committed together, in memory and on disk; those of
// one owner one after another, in their order.
func (s *Store) MergeAll(ds []Delta) []Merged {
	out := make([]Merged, len(ds))
	rest := make([]int, len(ds))
	for i := range rest {
		rest[i] = i
	}
	for len(rest) > 0 {
		// The first of each owner; mostly there is no other.
		first := make(map[NodeID]bool, len(rest))
		var now, later []int
		for _, i := range rest {
			if owner := ds[i].Owner; first[owner] {
				later = append(later, i)
			} else {
				first[owner] = true
				now = append(now, i)
			}
		}
		s.mergeEach(ds, now, out)
		rest = later
	}
	return out
}

// mergeEach merges deltas of different owners, those at the indices of list.
func (s *Store) mergeEach(ds []Delta, list []int, out []Merged) {
	ready := make([]*checked, len(list))
	sn := s.Snapshot()
	each(len(list), func(k int) {
		d := ds[list[k]] // a copy: what the caller has stays as it is
		if ready[k], out[list[k]].Err = s.check(&d, sn); ready[k] != nil {
			out[list[k]].Err = s.tally(ready[k], sn)
		}
	})
	for {
		var cs []*checked
		for k, i := range list {
			if ready[k] != nil && out[i].Err == nil {
				cs = append(cs, ready[k])
			}
		}
		if len(cs) == 0 {
			return
		}
		err := s.do(context.Background(), &request{merge: func(b *batch) error {
			for _, c := range cs {
				c.Applied, c.Err = b.delta(c)
			}
			return nil
		}})
		if err != nil {
			for k, i := range list {
				if ready[k] != nil && out[i].Err == nil {
					out[i].Err = err
				}
			}
			return
		}
		// Where somebody else brought the same owner's history further
		// meanwhile it goes once more. Histories only ever grow, so that this ends.
		sn = s.Snapshot()
		for k, i := range list {
			c := ready[k]
			if c == nil || out[i].Err != nil {
				continue
			}
			if errors.Is(c.Err, errMoved) {
				if s.news(c.Delta, sn.Head(c.Owner)) {
					out[i].Err = s.tally(c, sn)
				} else {
					ready[k] = nil // overtaken
				}
				continue
			}
			out[i], ready[k] = c.Merged, nil
		}
	}
}

// check verifies all of a delta that needs no more than its own content. It
// returns nil without an error for what is known already.
func (s *Store) check(d *Delta, sn *Snapshot) (*checked, error) {
	if !d.Owner.Valid() {
		return nil, fmt.Errorf("merge delta: owner %q is not a node ID", d.Owner)
	}
	if d.More {
		return nil, fmt.Errorf("merge delta of %s: a part without its end: %w", d.Owner.Short(), ErrForged)
	}
	c := &checked{Delta: d}
	held := sn.Head(d.Owner)
	switch {
	case !s.news(d, held):
		return nil, nil
	case !c.whole() && d.From.Compare(held.Mark) > 0:
		return nil, ErrGap
	}
	if s.key != nil {
		h := Head{Owner: d.Owner, Mark: d.To, Hash: d.Hash, Key: d.Key, Sig: d.Sig}
		if err := h.verify(s.clusterID()); err != nil {
			return nil, fmt.Errorf("merge: %w", err)
		}
	}
	if err := s.inspect(c); err != nil {
		return nil, fmt.Errorf("merge delta of %s: %w", d.Owner.Short(), err)
	}
	return c, nil
}

// tally compares the set that a delta leads to with the signed hash.
func (s *Store) tally(c *checked, sn *Snapshot) error {
	if s.key == nil {
		return nil
	}
	if err := c.tally(sn); err != nil {
		return fmt.Errorf("merge delta of %s up to epoch %d: %w", c.Owner.Short(), c.To.Epoch, err)
	}
	return nil
}

// each calls fn for 0 … n-1, on all processors when there is more than one to do.
func each(n int, fn func(int)) {
	workers := min(n, runtime.GOMAXPROCS(0))
	if workers <= 1 {
		for i := range n {
			fn(i)
		}
		return
	}
	var next atomic.Int64
	work := func() {
		for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
			fn(i)
		}
	}
	var wg sync.WaitGroup
	for range workers - 1 {
		wg.Go(work)
	}
	work()
	wg.Wait()
}
