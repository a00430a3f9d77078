package statedir

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"nodenet/gossip/identity"
	"nodenet/internal/state"
	"nodenet/internal/state/disk"
)

// A copy of the state directory that is put back gives nothing out before a
// peer was heard, where others share the space; a restart in place, and a node
// on its own, go on at once.
func TestCopiedStateIsNoticed(t *testing.T) {
	for _, others := range []bool{true, false} {
		dir := t.TempDir()
		id, err := identity.Load(dir)
		if err != nil {
			t.Fatal(err)
		}
		restored := func(dir string) bool {
			t.Helper()
			db, err := disk.Open(filepath.Join(dir, "state.db"), slog.New(slog.DiscardHandler))
			if err != nil {
				t.Fatal(err)
			}
			defer db.Close()
			recs, heads, err := db.Load()
			if err != nil {
				t.Fatal(err)
			}
			s, err := state.NewStore(state.Options{Self: id.ID, Key: id.Key, Log: db, Records: recs, Heads: heads})
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			if others && len(recs) == 0 {
				peer, err := identity.New()
				if err != nil {
					t.Fatal(err)
				}
				p, err := state.NewStore(state.Options{Self: peer.ID, Key: peer.Key, Epoch: 1})
				if err != nil {
					t.Fatal(err)
				}
				defer p.Close()
				if _, err := p.Write(t.Context(), func(*state.Snapshot) ([]state.Op, error) {
					return []state.Op{state.Put(state.Owner, state.KindNode, "self", state.Node{Name: "peer"})}, nil
				}); err != nil {
					t.Fatal(err)
				}
				if _, err := s.MergeDelta(p.Snapshot().Delta(peer.ID, state.Mark{}, 0)); err != nil {
					t.Fatal(err)
				}
			}
			return WasRestored(dir, s, &identity.Cluster{ID: "c", Bootstrap: true}, slog.New(slog.DiscardHandler))
		}
		for range 2 {
			if restored(dir) {
				t.Errorf("others %v: a restart in place counts as restored", others)
			}
		}
		back := filepath.Join(t.TempDir(), "back")
		if err := os.CopyFS(back, os.DirFS(dir)); err != nil {
			t.Fatal(err)
		}
		for range 2 { // it stays so until a peer was heard
			if got := restored(back); got != others {
				t.Errorf("others %v: a copy counts as restored: %v", others, got)
			}
		}
	}
}
