package disk

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"nodenet/internal/state"
)

// TestDamageIsNoticed: a file either opens with all that was written, or is reported and left as it is.
func TestDamageIsNoticed(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state.db")
	db, err := Open(path, nil)
	must(t, err)
	for round := range 3 { // for a branch page and free pages
		var records []state.Record
		for i := range 20 {
			records = append(records, record(state.KindName, "", fmt.Sprint(round, "-", i), fmt.Sprintf("%50d", i))...)
		}
		must(t, db.Commit(records, []state.Head{{Owner: self, Mark: state.Mark{Epoch: 1, Seq: uint64(round)}}}, nil))
	}
	want := valuesOf(t, db)
	must(t, db.Close())
	whole, err := os.ReadFile(path)
	must(t, err)

	noticed := 0
	try := func(what string, at int, content []byte) {
		must(t, os.WriteFile(path, content, 0o600))
		db, err := Open(path, nil)
		if _, damaged := errors.AsType[*Damaged](err); damaged {
			noticed++
			if now, _ := os.ReadFile(path); !bytes.Equal(now, content) {
				t.Errorf("%s at %d: the file was changed", what, at)
			}
			return
		}
		if err != nil {
			t.Fatalf("%s at %d: %v", what, at, err)
		}
		defer db.Close()
		if !maps.Equal(want, valuesOf(t, db)) || db.Format() != state.Format {
			t.Errorf("%s at %d: it opens with other content", what, at)
		}
	}
	page := os.Getpagesize()
	for at := range whole {
		if at%page == 0 {
			zeroed := slices.Clone(whole)
			clear(zeroed[at : at+page])
			try("zeroed", at, zeroed)
			try("truncated", at, whole[:at])
		}
		if at%page < 80 || at%23 == 0 && whole[at] != 0 { // headers, and a sample of the rest
			flipped := slices.Clone(whole)
			flipped[at] ^= 1 << (at % 7)
			try("flipped", at, flipped)
		}
	}
	if noticed == 0 {
		t.Error("no damage was noticed")
	}
}

// bbolt would follow a branch page that points to itself until memory runs out.
func TestPageCycle(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state.db")
	db, err := Open(path, nil)
	must(t, err)
	var records []state.Record
	for i := range 200 {
		records = append(records, record(state.KindName, "", fmt.Sprint(i), fmt.Sprintf("%50d", i))...)
	}
	must(t, errors.Join(db.Commit(records, nil, nil), db.Close()))
	b, err := os.ReadFile(path)
	must(t, err)
	for page := range slices.Chunk(b, os.Getpagesize()) {
		if native.Uint16(page[8:]) == branchPage {
			copy(page[pageHeader+8:], page[:8])
		}
	}
	must(t, os.WriteFile(path, b, 0o600))
	if _, err := Open(path, nil); !errors.As(err, new(*Damaged)) {
		t.Errorf("got %v, want Damaged", err)
	}
}
