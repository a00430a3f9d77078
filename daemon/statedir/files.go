package statedir

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"time"

	"nodenet/gossip/identity"
	"nodenet/internal/base/atomicfile"
	"nodenet/internal/base/reconcile"
)

// All releases replace the small files by a rename, and never write into them. So a file with its former inode and
// time of birth must have its former content. Otherwise it is damaged, and that content is an exact copy, however old.

// filesCopy has a SHA-256, and then the JSON of savedFiles.
const filesCopy = "files.copy"

// smallFile is a row of the table of files that have a copy.
type smallFile struct {
	name string
	// lost is the consequence of damage, for JSON whose reader would go on without it. Other readers report an error.
	lost string
	// edited reports whether the operator may have written a changed content. Nil: never.
	edited func(path string) bool
	// mangled recognizes damage by the content alone, for a directory that was moved, or has no times of birth. It is
	// for files whose damage would give the node another identity. Nil: it cannot.
	mangled func(was, is []byte) bool
}

var smallFiles = []smallFile{
	{name: "node.key", mangled: mangledKey},
	{name: clusterFile, mangled: mangledCluster},
	{name: secretFile, mangled: mangledKey, edited: isSecret},
	{name: keyringFile, lost: "only the secret in the secret file is accepted"},
	{name: tokensFile, lost: "the join tokens that this node has issued are void"},
	{name: "port-owners.json", lost: "ports of stopped programs are no longer kept free for them"},
	{name: LoginsFile},
	{name: "firewall.json"},
	{name: "sysctl.json"},
	{name: "forwarding.json", lost: "nodenet may enable forwarding before Docker, which then omits its policy FORWARD DROP"},
	{name: "ports.json"},
	{name: "uplinks.json"},
	{name: epochFile},
}

func isSecret(path string) bool {
	_, err := identity.ReadSecret(path)
	return err == nil
}

// fewBytesDiffer is false for two random keys or cluster IDs, which differ in more than twice as many bytes.
func fewBytesDiffer(was, is []byte) bool {
	if len(was) != len(is) {
		return false
	}
	differing := 0
	for i := range was {
		if was[i] != is[i] {
			differing++
		}
	}
	return differing > 0 && differing <= 12
}

func mangledKey(was, is []byte) bool {
	truncated := len(is) < len(bytes.TrimSpace(was)) && bytes.HasPrefix(was, is)
	return truncated || fewBytesDiffer(was, is)
}

// mangledCluster ignores the fields that change while a node runs.
func mangledCluster(was, is []byte) bool {
	var a, b identity.Cluster
	if !fewBytesDiffer(was, is) || json.Unmarshal(was, &a) != nil {
		return false
	}
	return json.Unmarshal(is, &b) != nil || a.ID != b.ID || a.RingID != b.RingID || a.Bootstrap != b.Bootstrap
}

// damaged reports whether the saved content must replace that of the file.
func (f smallFile) damaged(path string, saved, now savedFile) bool {
	if saved.Content == nil || bytes.Equal(saved.Content, now.Content) {
		return false
	}
	if f.mangled != nil && f.mangled(saved.Content, now.Content) {
		return true
	}
	return now.Place != "" && now.Place == saved.Place && (f.edited == nil || !f.edited(path))
}

type savedFile struct {
	Place   string `json:"place"` // see lastingPlace
	Content []byte `json:"content"`
}

// savedFiles are by name.
type savedFiles map[string]savedFile

func readSavedFiles(dir string) (savedFiles, error) {
	b, err := os.ReadFile(filepath.Join(dir, filesCopy))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	sum, body := b[:min(len(b), sha256.Size)], b[min(len(b), sha256.Size):]
	if want := sha256.Sum256(body); !bytes.Equal(sum, want[:]) {
		return nil, fmt.Errorf("%s does not match its checksum", filepath.Join(dir, filesCopy))
	}
	var saved savedFiles
	err = json.Unmarshal(body, &saved)
	return saved, err
}

// RepairFiles sets damaged small files aside, restores those that have a copy, and notes each as an Incident. The
// caller holds the lock.
func RepairFiles(dir string, log *slog.Logger) error {
	saved, err := readSavedFiles(dir)
	if err != nil {
		log.Warn("copy of the small files is damaged, and is written again", "err", err)
	}
	for _, f := range smallFiles {
		if err := f.repair(dir, saved[f.name], log); err != nil {
			return fmt.Errorf("%s is damaged, and cannot be replaced: %w: make room on its disk or repair it, and start "+
				"again", filepath.Join(dir, f.name), err)
		}
	}
	return nil
}

func (f smallFile) repair(dir string, saved savedFile, log *slog.Logger) error {
	path := filepath.Join(dir, f.name)
	now, ok := readSmallFile(path)
	if !ok {
		return nil // it is absent, or its reader reports the error
	}
	in := Incident{File: f.name, At: time.Now(), Kept: asideName(dir, f.name)}
	switch {
	case f.damaged(path, saved, now):
		in.Reason, in.Repaired = "its content has changed", true
	case f.lost != "" && !json.Valid(now.Content):
		in.Reason, in.Lost = "it is not JSON", f.lost
	default:
		return nil
	}
	if err := noteIncident(dir, in); err != nil {
		return err
	}
	log.Error("damaged file set aside", "file", path, "result", in.text(dir))
	if !in.Repaired {
		return rename(dir, f.name, in.Kept)
	}
	// Not by a rename: after a crash, a node without its key or cluster would create new ones.
	if err := atomicfile.Write(filepath.Join(dir, in.Kept), now.Content, 0o600); err != nil {
		return err
	}
	return atomicfile.Write(path, saved.Content, 0o600)
}

// readSmallFile reports false unless it has read a regular file that was not replaced meanwhile.
func readSmallFile(path string) (savedFile, bool) {
	if info, err := os.Lstat(path); err != nil || !info.Mode().IsRegular() {
		return savedFile{}, false
	}
	place := lastingPlace(path)
	content, err := os.ReadFile(path)
	return savedFile{Place: place, Content: content}, err == nil && lastingPlace(path) == place
}

// lastingPlace is placeOf. It is empty if a later file could have the same one, because the file system has no times
// of birth.
func lastingPlace(path string) string {
	if place, err := placeOf(path); err == nil && strings.Contains(place, born) {
		return place
	}
	return ""
}

// FileCopier keeps the copy of the small files. It is not safe for concurrent use.
type FileCopier struct {
	Dir string
	Log *slog.Logger

	saved  savedFiles // nil: not read yet
	failed bool
}

// Run saves the files that were replaced, until ctx ends.
func (c *FileCopier) Run(ctx context.Context) error {
	for c.Save(); reconcile.Sleep(ctx, reconcile.Resync); {
		c.Save()
	}
	c.Save()
	return nil
}

// Save writes the copy if a file was replaced. Until that succeeds, such a file has none.
func (c *FileCopier) Save() {
	if c.saved == nil {
		c.saved, _ = readSavedFiles(c.Dir) // RepairFiles has logged it
	}
	now := savedFiles{}
	for _, f := range smallFiles {
		path := filepath.Join(c.Dir, f.name)
		file, ok := readSmallFile(path)
		if !ok {
			continue
		}
		if f.damaged(path, c.saved[f.name], file) {
			file = c.saved[f.name] // for the next start
		}
		now[f.name] = file
	}
	same := func(a, b savedFile) bool { return a.Place == b.Place && bytes.Equal(a.Content, b.Content) }
	if maps.EqualFunc(now, c.saved, same) {
		return
	}
	body, err := json.Marshal(now)
	if err == nil {
		sum := sha256.Sum256(body)
		err = atomicfile.Write(filepath.Join(c.Dir, filesCopy), append(sum[:], body...), 0o600)
	}
	if err == nil {
		c.saved = now
	} else if !c.failed {
		c.Log.Warn("copy of the small files not written", "err", err)
	}
	c.failed = err != nil
}
