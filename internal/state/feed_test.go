package state

import (
	"crypto/ed25519"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"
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
	synctest.Test(t, func(t *testing.T) {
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
