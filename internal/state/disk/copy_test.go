package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	bolt "go.etcd.io/bbolt"

	"nodenet/internal/state"
	"nodenet/test/harness/bubble"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// copierOf returns the state of the copy, which a timer changes too.
func copierOf(db *DB) copier {
	db.mu.Lock()
	defer db.mu.Unlock()
	return *db.copy
}

// withCopy opens dir/state.db with the copy dir/state.copy.
func withCopy(t testing.TB, dir string) (db *DB, copyPath string) {
	t.Helper()
	db, err := Open(filepath.Join(dir, "state.db"), nil)
	must(t, err)
	t.Cleanup(func() { db.Close() })
	copyPath = filepath.Join(dir, "state.copy")
	must(t, db.KeepCopy(CopyOptions{Path: copyPath, Cluster: "home", Self: self}))
	return db, copyPath
}

func record(kind state.Kind, owner state.NodeID, key, value string) []state.Record {
	return []state.Record{{ID: state.ID{Class: state.Cluster, Kind: kind, Owner: owner, Key: key}, Value: []byte(value)}}
}

func valuesOf(t testing.TB, db *DB) map[string]string {
	t.Helper()
	records, heads, err := db.Load()
	must(t, err)
	values := map[string]string{}
	for _, r := range records {
		values[r.ID.Key] = string(r.Value)
	}
	for _, h := range heads {
		values[string(h.Owner)] = fmt.Sprint(h.Mark)
	}
	return values
}

// inCopy returns what a node would fall back on.
func inCopy(t testing.TB, path string) map[string]string {
	t.Helper()
	c, err := ReadCopy(path)
	must(t, err)
	rebuilt := filepath.Join(t.TempDir(), "state.db")
	must(t, c.Rebuild(rebuilt))
	db, err := Open(rebuilt, nil)
	must(t, err)
	defer db.Close()
	return valuesOf(t, db)
}

func wantCopied(t testing.TB, db *DB, path string) {
	t.Helper()
	if diff := cmp.Diff(valuesOf(t, db), inCopy(t, path)); diff != "" {
		t.Errorf("(-state +copy):\n%s", diff)
	}
}

func TestWhenChangesReachTheCopy(t *testing.T) {
	mayWait := []state.Kind{state.KindLease, state.KindHealth, state.KindShadow, state.KindSynced, state.KindHorizon,
		state.KindSlice, state.KindObjectProblems, state.KindWatcher}
	ofWorkloads := []state.Kind{state.KindEndpoint, state.KindReleased, state.KindFixedAddr, state.KindNameClaim}
	bubble.Test(t, func(t *testing.T) {
		db, path := withCopy(t, t.TempDir())
		for _, kind := range append(state.Kinds(), "of-a-later-release") {
			must(t, db.Commit(record(kind, self, string(kind), "new"), nil, nil))
			_, copied := inCopy(t, path)[string(kind)]
			if copied == slices.Contains(mayWait, kind) {
				t.Errorf("%s is in the copy when Commit returns: %v", kind, copied)
			}
			if unsynced := copierOf(db).unsynced; unsynced != slices.Contains(ofWorkloads, kind) {
				t.Errorf("%s waits for a sync: %v", kind, unsynced)
			}
			time.Sleep(copyDelay)
			synctest.Wait()
			wantCopied(t, db, path)
		}
		heads := []state.Head{{Owner: self, Mark: state.Mark{Epoch: 1, Seq: 2}}}
		must(t, db.Commit(nil, heads, []state.ID{record(state.KindPolicy, self, "policy", "")[0].ID}))
		wantCopied(t, db, path)

		must(t, db.Commit(record(state.KindLease, "", "last", "new"), nil, nil))
		must(t, db.Close())
		if inCopy(t, path)["last"] != "new" {
			t.Error("Close has left a change out")
		}
	})
}

// An older release writes the file, and knows neither its checksum nor its copy.
func TestOlderReleaseWrites(t *testing.T) {
	dir := t.TempDir()
	db, _ := withCopy(t, dir)
	token := record(state.KindToken, "", "token", "valid")
	must(t, errors.Join(db.Commit(token, nil, nil), db.Close()))
	old, err := bolt.Open(db.Path(), 0o600, nil)
	must(t, err)
	must(t, old.Update(func(tx *bolt.Tx) error { return tx.Bucket(bucketRecords).Delete(token[0].ID.Bytes()) }))
	must(t, old.Close())

	for range 2 { // the second start verifies the new checksum
		db, path := withCopy(t, dir)
		if v, revived := inCopy(t, path)["token"]; revived {
			t.Errorf("the copy still has the token: %s", v)
		}
		must(t, errors.Join(db.Commit(record(state.KindName, "", "nas", "x"), nil, nil), db.Close()))
	}
}

func TestCopyThatCannotBeWrittenIsRemoved(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		db, path := withCopy(t, t.TempDir())
		readOnly, err := os.Open(path)
		must(t, errors.Join(err, db.copy.file.Close()))
		db.copy.file = readOnly

		must(t, db.Commit(record(state.KindEndpoint, self, "web", "x"), nil, nil))
		if _, err := ReadCopy(path); err != nil || db.CopyError() == nil {
			t.Errorf("after a change that removes no access: %v; reported: %v", err, db.CopyError())
		}
		must(t, db.Commit(record(state.KindToken, "", "token", "revoked"), nil, nil))
		if _, err := ReadCopy(path); !errors.Is(err, fs.ErrNotExist) || db.CopyError() == nil {
			t.Errorf("after a revocation: %v; reported: %v", err, db.CopyError())
		}
		time.Sleep(copyRetry)
		synctest.Wait()
		must(t, db.CopyError())
		wantCopied(t, db, path)
	})
}

func TestCopyIsTruncatedWhileOpen(t *testing.T) {
	db, path := withCopy(t, t.TempDir())
	must(t, db.Commit(record(state.KindName, "", "a", "x"), nil, nil))
	must(t, os.Truncate(path, 5))
	must(t, db.Commit(record(state.KindName, "", "b", "x"), nil, nil))
	wantCopied(t, db, path)
}

func TestDamagedCopyIsAnEarlierState(t *testing.T) {
	db, path := withCopy(t, t.TempDir())
	for i := range 3 {
		must(t, db.Commit(record(state.KindName, "", "name", fmt.Sprint(i)), nil, nil))
	}
	whole, err := os.ReadFile(path)
	must(t, err)
	for at := range whole {
		flipped := slices.Clone(whole)
		flipped[at] ^= 1
		must(t, os.WriteFile(path, flipped, 0o600))
		if c, err := ReadCopy(path); err == nil && (!c.Cut || len(c.frames) > 3) {
			t.Errorf("byte %d: the damage is not noticed", at)
		}
	}
}

func TestCopyIsBounded(t *testing.T) {
	db, path := withCopy(t, t.TempDir())
	for i := range 40 {
		must(t, db.Commit(record(state.KindSealed, "", "certificate", strings.Repeat(fmt.Sprint(i%10), 32<<10)), nil, nil))
		if db.copy.size > 2*minAppended {
			t.Fatalf("the copy has %d bytes", db.copy.size)
		}
	}
	wantCopied(t, db, path)
}

// TestWritesOfAHome: 60 clients renew their leases every hour, and there are 20 commands and 50 container starts.
func TestWritesOfAHome(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		db, _ := withCopy(t, t.TempDir())
		const block = 4096
		var written, size int64
		count := func() { // in whole blocks, of which an append also rewrites the last one
			now := copierOf(db).size
			if now < size {
				size = 0
			}
			if now != size {
				written += (now/block - size/block + 1) * block
			}
			size = now
		}
		commit := func(kind state.Kind, key string, minute int) {
			must(t, db.Commit(record(kind, self, key, fmt.Sprintf("%200d", minute)), nil, nil))
			count()
		}
		for minute := range 24 * 60 {
			commit(state.KindLease, fmt.Sprint("home/192.168.1.", 100+minute%60), minute)
			if minute%72 == 0 {
				commit(state.KindDNSRule, fmt.Sprint(minute), minute)
			}
			if minute%29 == 0 {
				commit(state.KindEndpoint, fmt.Sprint(minute%10), minute)
			}
			time.Sleep(time.Minute)
			synctest.Wait()
			count()
		}
		t.Logf("%d KiB a day", written>>10)
		if written > 2<<20 {
			t.Errorf("%d bytes a day", written)
		}
	})
}

func BenchmarkCommit(b *testing.B) {
	for _, kind := range []state.Kind{state.KindLease, state.KindEndpoint, state.KindPolicy} {
		b.Run(string(kind), func(b *testing.B) {
			db, _ := withCopy(b, b.TempDir())
			for i := 0; b.Loop(); i++ {
				must(b, db.Commit(record(kind, self, fmt.Sprint(i%200), fmt.Sprintf("%200d", i)), nil, nil))
			}
		})
	}
}
