package disk

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"nodenet/internal/state"
)

// somewhere is the prefix of blocks whose place does not matter.
var somewhere = netip.MustParsePrefix("10.244.1.0/24")

var self = state.NodeIDFromKey(ed25519.NewKeyFromSeed(make([]byte, 32)).Public().(ed25519.PublicKey))

func openStore(t *testing.T, path string) (*state.Store, func()) {
	t.Helper()
	db, err := Open(path, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	recs, heads, err := db.Load()
	if err != nil {
		t.Fatal(err)
	}
	s, err := state.NewStore(state.Options{Self: self, Epoch: 7, Log: db, Records: recs, Heads: heads})
	if err != nil {
		t.Fatal(err)
	}
	return s, func() { s.Close(); db.Close() }
}

func TestAcknowledgedRecordsSurvive(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state.db")
	s, stop := openStore(t, path)
	b := state.Block{Network: "pods", Prefix: netip.MustParsePrefix("10.244.1.0/24")}
	if _, err := s.Write(context.Background(), func(*state.Snapshot) ([]state.Op, error) {
		return []state.Op{state.Put(state.Owner, state.KindBlock, "pods/10.244.1.0/24", b)}, nil
	}); err != nil {
		t.Fatal(err)
	}
	stop()
	s, stop = openStore(t, path)
	defer stop()
	got, ok := state.Lookup[state.Block](s.Snapshot(), state.ID{Class: state.Owner, Kind: state.KindBlock, Owner: self, Key: "pods/10.244.1.0/24"})
	if !ok || *got != b {
		t.Fatalf("after reopening: %v %v, want %v", got, ok, b)
	}
	if h := s.Snapshot().Head(self); h.Mark != (state.Mark{Epoch: 7, Seq: 1}) {
		t.Errorf("head %v after reopening", h.Mark)
	}
}

func TestFloorsSurviveCollection(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state.db")
	s, stop := openStore(t, path)
	for _, op := range []state.Op{
		state.Put(state.Owner, state.KindBlock, "a", state.Block{Prefix: somewhere}),
		state.Del(state.Owner, state.KindBlock, "a"),
		state.Put(state.Owner, state.KindBlock, "b", state.Block{Prefix: somewhere}),
	} {
		if _, err := s.Write(context.Background(), func(*state.Snapshot) ([]state.Op, error) { return []state.Op{op}, nil }); err != nil {
			t.Fatal(err)
		}
	}
	if n, err := s.Collect(time.Now().Add(time.Hour)); n != 1 || err != nil {
		t.Fatalf("collected %d, %v", n, err)
	}
	stop()
	s, stop = openStore(t, path)
	defer stop()
	if d := s.Snapshot().Delta(self, state.Mark{Epoch: 7, Seq: 1}, 0); !d.Replace {
		t.Error("the floor was forgotten: a replica that holds the deleted record would keep it")
	}
}

func TestSecondOpenIsRefused(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state.db")
	db, err := Open(path, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if _, err := Open(path, slog.New(slog.DiscardHandler)); !errors.Is(err, ErrLocked) {
		t.Errorf("got %v, want ErrLocked", err)
	}
}

func TestAdoptedFloorSurvives(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state.db")
	owner := state.NodeIDFromKey(ed25519.NewKeyFromSeed(append(make([]byte, 31), 9)).Public().(ed25519.PublicKey))
	floor := state.Mark{Epoch: 3, Seq: 5} // a whole set has no tombstones
	s, stop := openStore(t, path)
	if _, err := s.MergeDelta(state.Delta{Owner: owner, To: floor, Replace: true}); err != nil {
		t.Fatal(err)
	}
	stop()
	s, stop = openStore(t, path)
	defer stop()
	if h := s.Snapshot().Head(owner); h.Floor != floor || h.Mark != floor {
		t.Errorf("head %+v after reopening, want floor %v", h, floor)
	}
}

func TestFileThatCannotBeOpenedIsNotDamaged(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "state.db")
	if err := os.Mkdir(path, 0o700); err != nil { // EISDIR, for root too
		t.Fatal(err)
	}
	if _, err := Open(path, slog.New(slog.DiscardHandler)); !errors.Is(err, syscall.EISDIR) {
		t.Errorf("got %v, want EISDIR", err)
	}
}

// TestSignedHeadsSurvive: a node that comes back can pass on what others
// signed, with the head that belongs to the records on disk.
func TestSignedHeadsSurvive(t *testing.T) {
	key := func(n byte) ed25519.PrivateKey { return ed25519.NewKeyFromSeed(append(make([]byte, 31), n)) }
	open := func(n byte, path string) (*state.Store, func()) {
		t.Helper()
		db, err := Open(path, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		recs, heads, err := db.Load()
		if err != nil {
			t.Fatal(err)
		}
		id := state.NodeIDFromKey(key(n).Public().(ed25519.PublicKey))
		s, err := state.NewStore(state.Options{Self: id, Key: key(n), Epoch: 7, Log: db, Records: recs, Heads: heads})
		if err != nil {
			t.Fatal(err)
		}
		return s, func() { s.Close(); db.Close() }
	}
	dir := t.TempDir()
	owner, stop := open(1, filepath.Join(dir, "owner.db"))
	relay, stopRelay := open(2, filepath.Join(dir, "relay.db"))
	var signed []state.Head
	for i := range 3 {
		if _, err := owner.Write(context.Background(), func(*state.Snapshot) ([]state.Op, error) {
			return []state.Op{state.Put(state.Owner, state.KindBlock, fmt.Sprint(i), state.Block{Network: "pods", Prefix: somewhere}), state.Del(state.Owner, state.KindBlock, fmt.Sprint(i-1))}, nil
		}); err != nil {
			t.Fatal(err)
		}
		sn := owner.Snapshot()
		if _, err := relay.MergeDelta(sn.Delta(owner.Self(), relay.Snapshot().Head(owner.Self()).Mark, 0)); err != nil {
			t.Fatal(err)
		}
		signed = []state.Head{sn.Head(owner.Self())}
		stop()
		stopRelay()
		owner, stop = open(1, filepath.Join(dir, "owner.db"))
		relay, stopRelay = open(2, filepath.Join(dir, "relay.db"))
		for _, s := range []*state.Store{owner, relay} {
			if diff := cmp.Diff(signed, []state.Head{s.Snapshot().Head(owner.Self())}, cmpopts.IgnoreFields(state.Head{}, "Floor")); diff != "" {
				t.Errorf("after reopening (-signed +got):\n%s", diff)
			}
		}
	}
	defer stop()
	defer stopRelay()
	third, stopThird := open(3, filepath.Join(dir, "third.db"))
	defer stopThird()
	if n, err := third.MergeDelta(relay.Snapshot().Delta(owner.Self(), state.Mark{}, 0)); n != 1 || err != nil {
		t.Errorf("a third node took %d records of the relay, %v", n, err)
	}
}
