package statedir

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"nodenet/gossip/identity"
	"nodenet/internal/base/atomicfile"
	"nodenet/internal/state"
	"nodenet/test/harness/bubble"
)

var quiet = slog.New(slog.DiscardHandler)

var damages = map[string]func([]byte) []byte{
	"empty":     func([]byte) []byte { return nil },
	"truncated": func(b []byte) []byte { return b[:min(len(b)/3, 20)] },
	"flipped": func(b []byte) []byte {
		b = slices.Clone(b)
		for at := len(b) / 8 % 16; at < len(b); at += 16 {
			b[at] ^= 0x80
		}
		return b
	},
}

// directory is the state directory of a node that has run.
type directory struct {
	*testing.T
	dir     string
	cluster string
}

func newDirectory(t *testing.T) *directory {
	d := &directory{T: t, dir: t.TempDir(), cluster: "home"}
	for _, f := range smallFiles {
		d.must(atomicfile.Write(d.path(f.name), []byte(`{"of": "`+f.name+`"}`), 0o600))
	}
	d.must(identity.WriteSecret(d.path(secretFile), identity.NewSecret()))
	d.run(state.Record{ID: state.ID{Class: state.Cluster, Kind: state.KindPolicy, Key: "db"}})
	return d
}

func (d *directory) must(err error) {
	d.Helper()
	if err != nil {
		d.Fatal(err)
	}
}

func (d *directory) path(file string) string { return filepath.Join(d.dir, file) }

func (d *directory) read(file string) []byte {
	d.Helper()
	b, err := os.ReadFile(d.path(file))
	d.must(err)
	return b
}

func (d *directory) damage(file string, how func([]byte) []byte) []byte {
	d.Helper()
	b := how(d.read(file))
	d.must(os.WriteFile(d.path(file), b, 0o600))
	return b
}

// run does what a daemon does with the directory. It returns the number of saved records, and the problems.
func (d *directory) run(write ...state.Record) (records int, problems string) {
	d.Helper()
	d.must(errors.Join(ForgetFormerCluster(d.dir), RepairFiles(d.dir, quiet)))
	db, err := OpenTables(d.dir, d.cluster, "self", quiet)
	d.must(err)
	list, _, err := db.Load()
	d.must(errors.Join(err, NoteFormat(d.dir), db.Commit(write, nil, nil), db.Close()))
	(&FileCopier{Dir: d.dir, Log: quiet}).Save()
	for _, p := range LoadIncidents(d.dir).Status().Problems {
		problems += p.Code + ": " + p.Text + "\n"
	}
	return len(list), problems
}

// want starts the node. Without a text, it must have no problem.
func (d *directory) want(records int, text string) {
	d.Helper()
	got, problems := d.run()
	if got != records || !strings.Contains(problems, text) || text == "" && problems != "" {
		d.Errorf("%d records and problems %q, want %d and %q", got, problems, records, text)
	}
}

func (d *directory) wantKept(file string, content []byte) {
	d.Helper()
	kept, _ := filepath.Glob(d.path(file + ".corrupt-*"))
	if len(kept) != 1 || !bytes.Equal(d.read(filepath.Base(kept[0])), content) {
		d.Errorf("%v: want one file with the damaged content", kept)
	}
}

func TestTablesFallBackOnTheCopy(t *testing.T) {
	for name, how := range damages {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				d := newDirectory(t)
				damaged := d.damage(tablesFile, how)
				time.Sleep(7 * time.Minute)
				for range 2 {
					d.want(1, "a copy that was 7m0s old")
					time.Sleep(time.Minute)
				}
				d.wantKept(tablesFile, damaged)
				texts, err := LoadIncidents(d.dir).Acknowledge()
				if err != nil || len(texts) != 1 {
					t.Errorf("acknowledged %q: %v", texts, err)
				}
				d.want(1, "")
			})
		})
	}
}

func TestDamagedCopies(t *testing.T) {
	for name, how := range damages {
		t.Run(name, func(t *testing.T) {
			d := newDirectory(t)
			d.damage(copyFile, how)
			d.damage(filesCopy, how)
			d.want(1, "")
			d.damage(tablesFile, how)
			d.want(1, "fell back")

			d = newDirectory(t)
			damaged := d.damage(copyFile, how)
			d.damage(tablesFile, how)
			d.want(0, "the copy is damaged too, so the cluster state is lost")
			d.wantKept(copyFile, damaged)
			d.damage(incidentsFile, how)
			d.want(0, "state-damaged")
		})
	}
}

func TestWhatTheCopyRevives(t *testing.T) {
	remove := func(d *directory, files ...string) {
		for _, f := range files {
			d.must(os.Remove(d.path(f)))
		}
	}
	for name, tt := range map[string]struct {
		happens func(*directory)
		records int
		problem string
	}{
		"tables are missing": {func(d *directory) { remove(d, tablesFile) }, 1, "it is missing"},
		"both are missing":   {func(d *directory) { remove(d, tablesFile, copyFile) }, 0, "there is no copy"},
		"the copy's end is damaged": {func(d *directory) {
			d.damage(copyFile, func(b []byte) []byte { return b[:len(b)-1] })
			remove(d, tablesFile)
		}, 0, "access that was removed since may be back"},
		"an older release ran": {func(d *directory) {
			d.must(writeMark(d.dir, formatFile, "2"))
			d.damage(tablesFile, damages["empty"])
		}, 0, "an older release"},
		"the operator starts over": {func(d *directory) { remove(d, tablesFile, clusterFile) }, 0, ""},
		"leave": {func(d *directory) {
			d.must(errors.Join(NoteLeaving(d.dir), PutAway(d.dir, ""), writeMark(d.dir, clusterFile, "{}")))
		}, 0, ""},
		"an older release joined another cluster": {func(d *directory) {
			remove(d, tablesFile)
			d.cluster = "office"
		}, 0, ""},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDirectory(t)
			tt.happens(d)
			d.want(tt.records, tt.problem)
		})
	}
}

func TestSmallFilesAreRepaired(t *testing.T) {
	for name, how := range damages {
		t.Run(name, func(t *testing.T) {
			d := newDirectory(t)
			if lastingPlace(d.path(clusterFile)) == "" {
				t.Fatalf("the file system of %s has no times of birth", d.dir)
			}
			whole, damaged := map[string][]byte{}, map[string][]byte{}
			for _, f := range smallFiles {
				whole[f.name] = d.read(f.name)
				damaged[f.name] = d.damage(f.name, how)
			}
			(&FileCopier{Dir: d.dir, Log: quiet}).Save() // the daemon still runs
			_, problems := d.run()
			for file, want := range whole {
				if !bytes.Equal(d.read(file), want) || !strings.Contains(problems, "state-repaired: "+d.path(file)) {
					t.Errorf("%s has %q; problems: %s", file, d.read(file), problems)
				}
				d.wantKept(file, damaged[file])
			}
		})
	}
}

func TestReplacedFilesAreNotRolledBack(t *testing.T) {
	d := newDirectory(t)
	d.must(atomicfile.Write(d.path("keyring.json"), []byte(`"rotated"`), 0o600))
	secret := d.damage(secretFile, func([]byte) []byte { return []byte(strings.Repeat("A", 43) + "=\n") })
	d.want(1, "")
	if string(d.read("keyring.json")) != `"rotated"` || !bytes.Equal(d.read(secretFile), secret) {
		t.Error("a change was undone")
	}
	d.must(atomicfile.Write(d.path("tokens.json"), []byte(`[{"id`), 0o600))
	d.want(1, "join tokens that this node has issued are void")
}

func TestIdentityIsRepairedInAMovedDirectory(t *testing.T) {
	d := &directory{T: t, dir: t.TempDir(), cluster: "home"}
	_, err := identity.Load(d.dir)
	cluster := identity.NewCluster("home")
	d.must(errors.Join(err, cluster.Save(d.dir), identity.WriteSecret(d.path(secretFile), identity.NewSecret())))
	d.want(0, "")
	for file, at := range map[string]int{"node.key": 70, secretFile: 20, clusterFile: 14} {
		whole := d.read(file)
		flipped := slices.Clone(whole)
		flipped[at] ^= 1
		d.must(atomicfile.Write(d.path(file), flipped, 0o600))
		d.want(0, d.path(file)+" was damaged")
		if !bytes.Equal(d.read(file), whole) {
			t.Errorf("%s is not repaired", file)
		}
	}
	_, err = LoadIncidents(d.dir).Acknowledge()
	d.must(err)
	other, err := identity.New()
	d.must(err)
	cluster.Name = "hame"
	d.must(errors.Join(other.Install(d.dir), cluster.Save(d.dir),
		identity.WriteSecret(d.path(secretFile), identity.NewSecret())))
	d.want(0, "")
}

func TestClusterInUseDoesNotGiveWayAfterDamage(t *testing.T) {
	d := newDirectory(t)
	d.must(os.Remove(d.path("node.key")))
	d.damage(tablesFile, damages["truncated"])
	err := GiveWay(d.dir, &identity.Cluster{ID: d.cluster, Provisional: true}, quiet)
	if err == nil || !strings.Contains(err.Error(), "already belongs") {
		t.Errorf("got %v", err)
	}
}

func TestDamagedMarksCount(t *testing.T) {
	for name, how := range damages {
		t.Run(name, func(t *testing.T) {
			d := newDirectory(t)
			d.must(errors.Join(NoteLeaving(d.dir), NoteRestore(d.dir, 7, false)))
			d.damage(leftFile, how)
			d.damage(restoredFile, how)
			store, err := state.NewStore(state.Options{Self: state.NodeIDFromKey(make([]byte, 32))})
			d.must(err)
			defer store.Close()
			if !errors.Is(Left(d.dir), ErrLeft) || !WasRestored(d.dir, store, &identity.Cluster{}, quiet) {
				t.Error("a mark is forgotten")
			}
		})
	}
}
