package snapshot

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"nodenet/daemon/statedir"
	"nodenet/gossip/identity"
	"nodenet/internal/state"
	"nodenet/internal/state/disk"
	"nodenet/test/harness/fake"
)

// saved returns the snapshot of a node that knows another one, with its state
// directory's secrets.
func saved(t *testing.T, secret bool) (*fake.Env, []byte) {
	t.Helper()
	env := fake.New(t)
	env.Other("node2")
	o := Source{Store: env.Store, Cluster: *identity.NewCluster("test"), Name: "node1", Dir: env.Dir}
	if secret {
		o.Secret = identity.NewSecret()
	}
	s, err := Save(o)
	if err != nil {
		t.Fatal(err)
	}
	return env, s.Data
}

func TestSnapshotFile(t *testing.T) {
	env, data := saved(t, false)
	h, recs, err := decodeSnapshot(data)
	if err != nil {
		t.Fatal(err)
	}
	if len(h.Secret)+len(h.Key) > 0 {
		t.Error("secrets in a snapshot that was not to have any")
	}
	if want := allRecords(env.Store.Snapshot()); len(recs) != len(want) || len(recs) < 5 {
		t.Errorf("%d records, want %d", len(recs), len(want))
	}
	for i := range data {
		bad := slices.Clone(data)
		bad[i] ^= 1
		if _, _, err := decodeSnapshot(bad); err == nil {
			t.Fatalf("a file with byte %d changed was taken", i)
		}
		if _, _, err := decodeSnapshot(data[:i]); err == nil {
			t.Fatalf("a file cut after %d bytes was taken", i)
		}
	}
}

func TestRestore(t *testing.T) { testRestore(t, t.TempDir()) }

// TestRestoreAfterTheInstallation: the package has started the daemon, which has made a
// node and a cluster of its own.
func TestRestoreAfterTheInstallation(t *testing.T) {
	dir := t.TempDir()
	_, err := identity.Load(dir)
	c, secret := identity.NewCluster("nodenet"), identity.NewSecret()
	c.Provisional = true
	if err := errors.Join(err, c.Save(dir), identity.WriteSecret(filepath.Join(dir, "cluster.secret"), secret),
		identity.Keyring{Cluster: c.ID, Primary: secret}.Save(dir)); err != nil {
		t.Fatal(err)
	}
	testRestore(t, dir)
}

func testRestore(t *testing.T, dir string) {
	_, data := saved(t, true)
	file := filepath.Join(t.TempDir(), "f")
	if err := os.WriteFile(file, data, 0o600); err != nil {
		t.Fatal(err)
	}
	o := RestoreOptions{Dir: dir, Secret: filepath.Join(dir, "cluster.secret"), File: file, Logger: slog.New(slog.DiscardHandler)}
	r, err := Restore(o)
	if err != nil {
		t.Fatal(err)
	}
	id, err := identity.Load(dir)
	h, _, derr := decodeSnapshot(data)
	if err != nil || derr != nil || id.ID != h.NodeID {
		t.Errorf("identity %v, %v", id, err)
	}
	if s, err := identity.ReadSecret(filepath.Join(dir, "cluster.secret")); err != nil || !bytes.Equal(s, h.Secret) {
		t.Errorf("not the secret of the snapshot: %v", err)
	}
	c, err := identity.LoadCluster(dir)
	if err != nil || c.ID != h.ClusterID || c.Bootstrap || c.Synced || !slices.Contains(c.Peers, "192.0.2.9:7947") {
		t.Errorf("cluster %+v, %v", c, err)
	}
	db, err := disk.Open(filepath.Join(dir, "state.db"), nil)
	if err != nil {
		t.Fatal(err)
	}
	recs, heads, err := db.Load()
	if err != nil || len(recs) != r.Records {
		t.Errorf("%d records on disk, %v, want %d", len(recs), err, r.Records)
	}
	store, err := state.NewStore(state.Options{Self: h.NodeID, Records: recs, Heads: heads})
	if err != nil {
		t.Fatal(err)
	}
	if e := statedir.MinEpoch(dir, store); e <= h.Epoch {
		t.Errorf("epoch %d, want one above %d", e, h.Epoch)
	}
	store.Close()
	db.Close()
	if _, err := os.Stat(filepath.Join(dir, "restored")); err != nil {
		t.Error("nothing keeps the node from giving out addresses")
	}

	if db, err = statedir.OpenTables(dir, c.ID, id.ID, o.Logger); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(db.Close(), os.Truncate(db.Path(), 100)); err != nil {
		t.Fatal(err)
	}
	o.Alone = true
	if r, err = Restore(o); err != nil || r.Aside == "" {
		t.Errorf("restored over a damaged file: %+v, %v", r, err)
	}
	if _, err := os.Stat(filepath.Join(dir, "state.copy")); err == nil {
		t.Error("the copy of the former state could come back")
	}
	if _, err := os.Stat(filepath.Join(dir, "restored")); err == nil {
		t.Error("a node that is alone waits for others")
	}
	if err := identity.NewCluster("other").Save(dir); err != nil {
		t.Fatal(err)
	}
	if _, err := Restore(o); err == nil || !strings.Contains(err.Error(), "never mix") {
		t.Errorf("restored into another cluster's directory: %v", err)
	}
	lock, err := statedir.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()
	if _, err := Restore(o); err == nil || !strings.Contains(err.Error(), "is running") {
		t.Errorf("restored under a running daemon: %v", err)
	}
}
