package upgrade

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"nodenet/daemon/controller/snapshot"
	"nodenet/gossip/identity"
	"nodenet/internal/state"
	"nodenet/internal/state/disk"
	"nodenet/internal/upgrade/format1"
	"nodenet/test/harness/needs"
)

var newFixtures = flag.Bool("fixtures", false, "store the fixtures of releases that have none, and write their golden files")

const boot = "12345678"

var quiet = slog.New(slog.DiscardHandler)

// TestWriteFixtures stores the state directory and a snapshot of node1, for each release without them.
func TestWriteFixtures(t *testing.T) {
	if !*newFixtures {
		needs.Target(t, "fixtures")
	}
	for _, r := range releases(t) {
		if _, err := os.Stat(r.fixture()); err == nil {
			continue
		}
		t.Run(r.commit, func(t *testing.T) {
			c := fill(t, r)
			c.Until("node1", c.old+" service ls", `^full\.apps .* 3/3`)
			dir := filepath.Join(c.Lab.Node(1).Dir, "state")
			c.Run("node1", c.old+" snapshot save "+dir+"/snapshot")
			must(t, c.Lab.Kill(t.Context(), "node1", syscall.SIGTERM))
			must(t, os.MkdirAll(r.fixture(), 0o755))
			for name, content := range files(t, dir) {
				var b bytes.Buffer
				w := gzip.NewWriter(&b)
				_, err := io.WriteString(w, content)
				must(t, errors.Join(err, w.Close(), os.WriteFile(filepath.Join(r.fixture(), name+".gz"), b.Bytes(), 0o644)))
			}
		})
	}
}

func files(t *testing.T, dir string) map[string]string {
	list, err := os.ReadDir(dir)
	must(t, err)
	all := map[string]string{}
	for _, f := range list {
		if f.Type().IsRegular() && f.Name() != "lock" {
			all[f.Name()] = read(t, filepath.Join(dir, f.Name()))
		}
	}
	return all
}

// unpack returns a copy of a release's state directory, with its snapshot in it.
func unpack(t *testing.T, r release) string {
	dir := t.TempDir()
	for name, packed := range files(t, r.fixture()) {
		z, err := gzip.NewReader(strings.NewReader(packed))
		must(t, err)
		b, err := io.ReadAll(z)
		must(t, errors.Join(err, os.WriteFile(filepath.Join(dir, strings.TrimSuffix(name, ".gz")), b, 0o600)))
	}
	return dir
}

// open opens a state directory as the daemon does, and closes it again.
func open(t *testing.T, dir string) *state.Snapshot {
	t.Helper()
	id, err := identity.Load(dir)
	must(t, err)
	cluster, err := identity.LoadCluster(dir)
	must(t, err)
	db, err := disk.Open(filepath.Join(dir, "state.db"), quiet)
	must(t, err)
	defer db.Close()
	records, heads, err := db.Load()
	must(t, err)
	tables, err := format1.Migrate(db, format1.Tables{Records: records, Heads: heads},
		format1.Host{Self: id.ID, Boot: boot, Dir: dir}, quiet)
	must(t, err)
	store, err := state.NewStore(state.Options{Self: id.ID, Key: id.Key, Cluster: cluster.ID, Log: db, Boot: boot,
		Records: tables.Records, Heads: tables.Heads})
	must(t, err)
	defer store.Close()
	own := store.Snapshot().Head(id.ID)
	if !store.SignedBy(&own, id.ID) {
		t.Error("the node's own records are not signed")
	}
	return store.Snapshot()
}

// zeroField is left out of values, so that a new field changes no golden file.
var zeroField = regexp.MustCompile(`,"\w+":(""|false|null|0\b)`)

// values returns every live record as JSON, by "KIND KEY NODE", with the nodes' names for their IDs.
func values(t *testing.T, sn *state.Snapshot) map[string]string {
	t.Helper()
	var records []state.Record
	var names []string
	for _, h := range sn.Heads() {
		records = append(records, sn.Delta(h.Owner, state.Mark{}, 0).Records...)
		names = append(names, string(h.Owner), sn.View().NodeName(h.Owner))
	}
	for i := range state.NumBuckets {
		records = append(records, sn.Bucket(i)...)
	}
	named := strings.NewReplacer(names...)
	all := map[string]string{}
	for _, r := range records {
		if r.Deleted {
			continue
		}
		if r.Val() == nil {
			t.Errorf("%s cannot be read: %v", r.ID, r.Invalid())
		}
		b, err := json.Marshal(r.Val())
		must(t, err)
		b = zeroField.ReplaceAll(b, nil)
		all[named.Replace(strings.TrimSpace(fmt.Sprintf("%s %s %s", r.ID.Kind, r.ID.Key, r.ID.Owner)))] = named.Replace(string(b))
	}
	return all
}

// only returns the values of some kinds.
func only(all map[string]string, kinds ...string) map[string]string {
	all = maps.Clone(all)
	maps.DeleteFunc(all, func(k, _ string) bool { return !slices.Contains(kinds, strings.Fields(k)[0]) })
	return all
}

// TestStateOpensWhole compares every stored value with a golden file.
func TestStateOpensWhole(t *testing.T) {
	for _, r := range releases(t) {
		t.Run(r.commit, func(t *testing.T) {
			dir := unpack(t, r)
			all := values(t, open(t, dir))
			var text strings.Builder
			for _, key := range slices.Sorted(maps.Keys(all)) {
				fmt.Fprintln(&text, key, all[key])
			}
			golden := r.fixture() + ".golden"
			if *newFixtures {
				must(t, os.WriteFile(golden, []byte(text.String()), 0o644))
			}
			if diff := cmp.Diff(read(t, golden), text.String()); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
			if diff := cmp.Diff(all, values(t, open(t, dir))); diff != "" {
				t.Errorf("the second start (-first +second):\n%s", diff)
			}
		})
	}
}

// TestReleasesAgree: all releases were given the same Nodefile and commands. The newest one wrote
// today's format itself, so it is an independent check of the conversions.
func TestReleasesAgree(t *testing.T) {
	declared := func(r release) map[string]string {
		all := only(values(t, open(t, unpack(t, r))), "service", "backend", "network", "publish", "policy", "name",
			"admin")
		same := strings.NewReplacer("apps.web1/eth0", "apps.web1") // the ID of an endpoint had no interface at first
		out := map[string]string{}
		for key, value := range all {
			if strings.Contains(key, "8081") || strings.Contains(key, "9100") { // format 1 ties no workload to these
				value, _, _ = strings.Cut(value, `,"workload"`)
				value, _, _ = strings.Cut(value, `,"source"`)
			}
			out[same.Replace(key)] = same.Replace(value)
		}
		return out
	}
	all := releases(t)
	want := declared(all[len(all)-1])
	for _, r := range all[:len(all)-1] {
		if diff := cmp.Diff(want, declared(r)); diff != "" {
			t.Errorf("%s (-newest +this):\n%s", r.commit, diff)
		}
	}
}

func restore(dir string) error {
	_, err := snapshot.Restore(snapshot.RestoreOptions{Dir: dir, Secret: filepath.Join(dir, "cluster.secret"),
		File: filepath.Join(dir, "snapshot"), Alone: true, Boot: boot, Logger: quiet})
	return err
}

func TestSnapshotOpensWhole(t *testing.T) {
	for _, r := range releases(t) {
		t.Run(r.commit, func(t *testing.T) {
			want := values(t, open(t, unpack(t, r)))
			dir := unpack(t, r)
			must(t, os.Remove(filepath.Join(dir, "state.db")))
			must(t, restore(dir))
			got := values(t, open(t, dir))
			// The checks went on after the snapshot. One of format 1 has no tokens.
			later := func(key, _ string) bool {
				return strings.HasPrefix(key, "health ") || r.format == "1" && strings.HasPrefix(key, "token ")
			}
			maps.DeleteFunc(want, later)
			maps.DeleteFunc(got, later)
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("(-state +snapshot):\n%s", diff)
			}
		})
	}
}

// TestMigrationIsInterrupted: the copy is written under another name and renamed, and the tables change in
// one transaction. So a crash leaves one of these.
func TestMigrationIsInterrupted(t *testing.T) {
	r := releases(t)[0]
	want := values(t, open(t, unpack(t, r)))
	for name, left := range map[string]func(old string) map[string]string{
		"within the copy": func(old string) map[string]string { return map[string]string{".state.db.format-1.1": old[:5000]} },
		"after the copy":  func(old string) map[string]string { return map[string]string{"state.db.format-1": old} },
		"an older copy":   func(string) map[string]string { return map[string]string{"state.db.format-1": "older"} },
	} {
		t.Run(name, func(t *testing.T) {
			dir := unpack(t, r)
			path := filepath.Join(dir, "state.db")
			for file, content := range left(read(t, path)) {
				must(t, os.WriteFile(filepath.Join(dir, file), []byte(content), 0o600))
			}
			if diff := cmp.Diff(want, values(t, open(t, dir))); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
			must(t, os.Rename(path+format1.CopySuffix, path))
			if diff := cmp.Diff(want, values(t, open(t, dir))); diff != "" {
				t.Errorf("from the copy (-want +got):\n%s", diff)
			}
		})
	}
}

// TestFormat2IsNotMigrated: its file stays one that 36ac6160 reads.
func TestFormat2IsNotMigrated(t *testing.T) {
	dir := unpack(t, releases(t)[1])
	open(t, dir)
	if _, err := os.Stat(filepath.Join(dir, "state.db"+format1.CopySuffix)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a copy was made: %v", err)
	}
}

// TestLeftoversOfFormat1: 36ac6160 kept the services that it could not read. They come back.
func TestLeftoversOfFormat1(t *testing.T) {
	load := func(r release) format1.Tables {
		db, err := disk.Open(filepath.Join(unpack(t, r), "state.db"), quiet)
		must(t, err)
		defer db.Close()
		records, heads, err := db.Load()
		must(t, err)
		return format1.Tables{Records: records, Heads: heads}
	}
	byCommand := func(r state.Record) bool { return r.ID.Class == state.Cluster && r.ID.Kind == state.KindService }
	mixed := load(releases(t)[1])
	mixed.Records = slices.DeleteFunc(mixed.Records, byCommand)
	for _, r := range load(releases(t)[0]).Records {
		if byCommand(r) {
			mixed.Records = append(mixed.Records, r)
		}
	}
	got, _, err := format1.Upgrade(mixed, format1.Host{})
	must(t, err)
	services := 0
	for _, r := range got.Records {
		if byCommand(r) && r.Val() != nil {
			services++
		}
	}
	if want := strings.Count(commands, "service add"); services != want {
		t.Errorf("%d services, want %d", services, want)
	}
}

func TestEachFormatHasARelease(t *testing.T) {
	for format := 1; format < state.Format; format++ {
		if !slices.ContainsFunc(releases(t), func(r release) bool { return r.format == strconv.Itoa(format) }) {
			t.Errorf("test/releases has no release of format %d", format)
		}
	}
}
