package state

import (
	"bytes"
	"errors"
	"log/slog"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"nodenet/spec"
)

// memLog is a disk.
type memLog map[ID]Record

func (l memLog) Commit(recs []Record, _ []Head, _ []ID) error {
	for _, r := range recs {
		l[r.ID] = r
	}
	return nil
}

var sound = time.Date(2026, 6, 1, 12, 0, 0, 0, time.UTC)

func open(t *testing.T, log memLog, clock *time.Time, text *bytes.Buffer) *Store {
	t.Helper()
	o := Options{Self: newStore(t, 1, nil).Self(), Log: log, Records: slices.Collect(maps.Values(log)), TombstoneAge: 24 * time.Hour,
		Clock: &Clock{Now: func() time.Time { return *clock }}}
	if text != nil {
		o.Logger = slog.New(slog.NewTextHandler(text, nil))
	}
	s, err := NewStore(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

// The clock was years ahead when the horizon was raised. Once it is right
// again, records of others are taken: after a restart, and without one.
func TestHorizonInTheFuture(t *testing.T) {
	for _, restart := range []bool{true, false} {
		log, clock, text := memLog{}, sound.AddDate(5, 0, 0), new(bytes.Buffer)
		s := open(t, log, &clock, text)
		put(t, s, Put(Owner, KindSynced, "self", Synced{Through: HLCAt(clock)}))
		if _, err := s.RaiseHorizon(s.Snapshot().NextHorizon(clock, 24*time.Hour)); err != nil {
			t.Fatal(err)
		}
		if s.Snapshot().Horizon().Before.Time().Before(sound) {
			t.Fatal("no horizon in the future: this shows nothing")
		}
		clock = sound
		if restart {
			s.Close()
			s = open(t, log, &clock, text)
		} else if err := s.Tick(); err != nil {
			t.Fatal(err)
		}
		peer := newStore(t, 2, nil)
		r := Record{ID: ID{Class: Cluster, Kind: KindName, Key: "new CNAME"}, Version: Version{HLC: HLCAt(sound), Node: peer.Self()}}
		if n, err := s.Merge([]Record{r}, false); n != 1 || err != nil {
			t.Errorf("restart %t: a new record of a peer: %d taken, %v", restart, n, err)
		}
		if reset := s.HorizonReset(); reset == nil || !strings.Contains(text.String(), "horizon") {
			t.Errorf("restart %t: reset %v, log %q", restart, reset, text)
		}
		if err := s.Flush(); err != nil {
			t.Fatal(err)
		}
		s.Close()
		if s = open(t, log, &clock, nil); s.HorizonReset() != nil || s.Snapshot().Horizon() != (Horizon{}) {
			t.Errorf("restart %t: the disk still has horizon %+v", restart, s.Snapshot().Horizon())
		}
	}
}

func TestHorizonIsChecked(t *testing.T) {
	clock := sound
	s := open(t, memLog{}, &clock, nil)
	member := newStore(t, 2, nil)
	held := HLCAt(sound.Add(-72 * time.Hour))
	put(t, member, Put(Owner, KindNode, "self", Node{Name: "node2"}), Put(Owner, KindSynced, "self", Synced{Through: held}))
	pull(t, s, member)
	for name, c := range map[string]struct {
		to HLC
		ok bool
	}{
		"never":                      {math.MaxUint64, false},
		"now":                        {HLCAt(sound), false},
		"younger than the age":       {HLCAt(sound.Add(-23 * time.Hour)), false},
		"above what a member signed": {held + 1, false},
		"what all members hold":      {held, true},
	} {
		if err := s.CatchUp(c.to); (err == nil) != c.ok || err != nil && !errors.Is(err, ErrHorizon) {
			t.Errorf("%s: catch up: %v", name, err)
		}
		if c.ok {
			continue
		}
		if _, err := s.RaiseHorizon(c.to); !errors.Is(err, ErrHorizon) {
			t.Errorf("%s: raise: %v", name, err)
		}
	}
	if _, err := s.RaiseHorizon(held); err != nil {
		t.Error(err)
	}
}

// A record from a clock that was years ahead loses against every later write;
// one that no later write could exceed is refused.
func TestRecordsFromTheFuture(t *testing.T) {
	clock := sound
	a, b := open(t, memLog{}, &clock, nil), newStore(t, 2, nil)
	id := ID{Class: Cluster, Kind: KindName, Key: "x CNAME"}
	ahead := Record{ID: id, Version: Version{HLC: HLCAt(sound.AddDate(9, 0, 0)), Node: b.Self()}}
	if n, err := a.Merge([]Record{ahead}, false); n != 1 || err != nil {
		t.Fatal(n, err)
	}
	put(t, a, Put(Cluster, KindName, "x CNAME", spec.Name{Name: "x", Type: "CNAME", Target: "target1"}))
	if got, _ := a.Snapshot().Get(id); Compare(Cluster, got.Version, ahead.Version) <= 0 {
		t.Error("the later write loses")
	}
	for _, v := range []Version{{HLC: math.MaxUint64}, {HLC: HLCAt(sound), Gen: math.MaxUint64}} {
		if _, err := a.Merge([]Record{{ID: id, Version: v}}, false); err == nil {
			t.Errorf("version %+v was taken", v)
		}
	}
	gone := Record{ID: ID{Class: Cluster, Kind: KindForgotten, Key: string(a.Self())}, Version: Version{HLC: HLCAt(sound)}}
	gone.Value, _ = Encode(Forgotten{Epoch: math.MaxUint64})
	if _, err := a.Merge([]Record{gone}, false); err == nil {
		t.Error("a node can be forgotten so that it never comes back")
	}
	// Readings follow a clock that was set back.
	clock = sound.AddDate(5, 0, 0)
	put(t, a, Put(Cluster, KindName, "y CNAME", spec.Name{Name: "y", Type: "CNAME", Target: "target1"}))
	clock = sound
	put(t, a, Put(Cluster, KindName, "z CNAME", spec.Name{Name: "z", Type: "CNAME", Target: "target1"}))
	if r, _ := a.Snapshot().Get(ID{Class: Cluster, Kind: KindName, Key: "z CNAME"}); r.Version.HLC.Time().Sub(sound) > MaxSkew {
		t.Errorf("written at %s", r.Version.HLC.Time())
	}
}
