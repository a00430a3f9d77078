package state

import (
	"crypto/ed25519"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"pgregory.net/rapid"

	"nodenet/test/harness/bubble"
)

func keyedStore(t *testing.T) *Store {
	public, key, _ := ed25519.GenerateKey(nil)
	s, err := NewStore(Options{Self: NodeIDFromKey(public), Key: key})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

func writeHealth(t *testing.T, s *Store, i int) {
	if _, err := s.Write(t.Context(), func(*Snapshot) ([]Op, error) {
		return []Op{Put(Owner, KindHealth, fmt.Sprint("default/web/", i), Health{OK: true})}, nil
	}); err != nil {
		t.Fatal(err)
	}
}

func TestCoalesceDelaysAllButOwnWrites(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := keyedStore(t)
		feed, began := s.Subscribe(), time.Now()
		s.Coalesce(time.Second)
		writeHealth(t, s, 1)
		if <-feed.C(); time.Since(began) != 0 {
			t.Errorf("an own write was signalled after %s", time.Since(began))
		}
		s.SetLiveness(nil)
		if <-feed.C(); time.Since(began) != time.Second { // virtual
			t.Errorf("liveness was signalled after %s", time.Since(began))
		}
	})
}

// Several links bring one history at once. A delta that a newer one has overtaken is old, not forged.
func TestOvertakenDeltaIsNoError(t *testing.T) {
	owner := keyedStore(t)
	writeHealth(t, owner, 0)
	first := owner.Snapshot().Delta(owner.Self(), Mark{}, 0)
	var deltas []Delta
	for i := range 16 {
		writeHealth(t, owner, i+1)
		from := first.To
		if i%4 == 3 {
			from = Mark{}
		}
		deltas = append(deltas, owner.Snapshot().Part(owner.Self(), from, 0, i%4 == 3))
	}
	for range 50 {
		s := keyedStore(t)
		merge := func(d Delta) {
			d.Records = append([]Record(nil), d.Records...)
			if _, err := s.MergeDelta(d); err != nil {
				t.Error(err)
			}
		}
		merge(first)
		var links sync.WaitGroup
		for _, d := range deltas {
			links.Go(func() { merge(d) })
		}
		links.Wait()
	}
}

// Readers take at different times, fall behind and leave. Each gets the records since its last Take, or all.
func TestFeedsShareAJournal(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		s := keyedStore(t)
		type reader struct {
			feed   *Feed
			unread []int64
			taken  []Record
			was    []int64 // what taken had at first
		}
		times := func(recs []Record) (out []int64) {
			for i := range recs {
				out = append(out, recs[i].Time)
			}
			return out
		}
		readers := []*reader{{feed: s.Subscribe()}, {feed: s.Subscribe()}, {feed: s.Subscribe()}}
		var serial int64
		rt.Repeat(map[string]func(*rapid.T){
			"write": func(rt *rapid.T) {
				recs := make([]Record, rapid.SampledFrom([]int{0, 1, 2, 5, feedLimit / 2, feedLimit + 1}).Draw(rt, "records"))
				for i := range recs {
					serial++
					recs[i].Time = serial
				}
				s.notify(recs)
				for _, r := range readers {
					r.unread = append(r.unread, times(recs)...)
				}
			},
			"take": func(rt *rapid.T) {
				r := readers[rapid.IntRange(0, len(readers)-1).Draw(rt, "reader")]
				if !slices.Equal(times(r.taken), r.was) {
					rt.Fatal("records changed after they were taken")
				}
				changed, all, _ := r.feed.Take()
				if all != (len(r.unread) > feedLimit) || !all && !slices.Equal(times(changed), r.unread) {
					rt.Fatalf("%d records, all: %t; want those %d", len(changed), all, len(r.unread))
				}
				*r = reader{feed: r.feed, taken: changed, was: times(changed)}
			},
			"replace": func(rt *rapid.T) {
				r := readers[rapid.IntRange(0, len(readers)-1).Draw(rt, "reader")]
				r.feed.Close()
				if changed, _, _ := r.feed.Take(); len(changed) > 0 {
					rt.Fatalf("a closed feed has %d records", len(changed))
				}
				*r = reader{feed: s.Subscribe()}
			},
		})
	})
}
