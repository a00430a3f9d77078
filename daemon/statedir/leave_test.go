package statedir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestLeavingErasesObservedMachines(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, SeenFile)
	if err := errors.Join(os.WriteFile(file, nil, 0o600), NoteLeaving(dir), PutAway(dir, "")); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(file); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the file after leaving: %v", err)
	}
}

func TestLeavingErasesQueries(t *testing.T) {
	dir := t.TempDir()
	log := filepath.Join(dir, DNSStatsDir, "log-1.tsv")
	if err := errors.Join(os.Mkdir(filepath.Dir(log), 0o700), os.WriteFile(log, nil, 0o600), PutAway(dir, "")); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(log); err != nil {
		t.Errorf("the log of a member: %v", err)
	}
	if err := errors.Join(NoteLeaving(dir), PutAway(dir, "")); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(log); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the log after leaving: %v", err)
	}
}

func TestPutAwayErasesSecrets(t *testing.T) {
	present := []string{"cluster.secret", "files.copy", "keyring.json", "tokens.json"}
	renamed := []string{"cluster.secret.left-7", "files.copy.left-7", "keyring.json.left-7", "tokens.json.left-7"}
	stray := []string{".cluster.secret.123", ".files.copy.4", "cluster.secret.corrupt-5", "keyring.json.corrupt-6"}
	others := []string{"cluster.secret.bak", "cluster.secret.left-over", "my.secret", "node.key", "state.db.left-7"}
	const member, provisional = `{"provisional":true,"peers":["192.0.2.1:7947"]}`, `{"provisional":true}`
	for name, c := range map[string]struct {
		left    bool
		former  string // cluster.json.left-7
		own     string
		ownLink string // own is a link to this file
		kept    []string
	}{
		"left":                  {left: true, former: member},
		"left after giving way": {left: true, former: provisional},
		"joined again":          {former: member, kept: slices.Concat(present, stray)},
		"gave way":              {former: provisional, kept: slices.Concat(present, stray, renamed)},
		"own file":              {left: true, own: "my.secret"},
		"own file at the default path": {left: true, own: "cluster.secret",
			kept: []string{"cluster.secret", "cluster.secret.left-7"}},
		"own file is a link": {left: true, own: "link", ownLink: "cluster.secret.left-7",
			kept: []string{"cluster.secret.left-7"}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			all := slices.Concat(present, renamed, stray, others)
			err := writeMark(dir, "cluster.json.left-7", c.former)
			for _, f := range all {
				err = errors.Join(err, writeMark(dir, f, "content"))
			}
			if c.left {
				err = errors.Join(err, NoteLeaving(dir))
			}
			if c.own != "" {
				c.own = filepath.Join(dir, c.own)
			}
			if c.ownLink != "" {
				err = errors.Join(err, os.Symlink(c.ownLink, c.own))
			}
			if err := errors.Join(err, PutAway(dir, c.own)); err != nil {
				t.Fatal(err)
			}
			for _, f := range all {
				if want := slices.Contains(c.kept, f) || slices.Contains(others, f); exists(dir, f) != want {
					t.Errorf("%s exists: %v, want %v", f, !want, want)
				}
			}
		})
	}
}

func TestLeavingKeepsDataAndTheTargetOfALink(t *testing.T) {
	dir, etc := t.TempDir(), t.TempDir()
	err := errors.Join(writeMark(etc, "secret", "content"), writeMark(dir, tablesFile, "records"),
		os.Symlink(filepath.Join(etc, "secret"), filepath.Join(dir, secretFile)))
	if err := errors.Join(err, NoteLeaving(dir), PutAway(dir, "")); err != nil {
		t.Fatal(err)
	}
	if exists(dir, secretFile) || readMark(etc, "secret") != "content" {
		t.Error("want the link deleted, and its target kept")
	}
	tables, _ := filepath.Glob(filepath.Join(dir, tablesFile+"*"))
	if len(tables) != 1 || exists(dir, tablesFile) || readMark(dir, filepath.Base(tables[0])) != "records" {
		t.Errorf("want the state renamed, got %v", tables)
	}
}
