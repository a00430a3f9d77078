package suite

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// recordDir has the last result of each suite.
const recordDir = "bin/test-records"

// record is the result of a suite that ran to its end.
type record struct {
	Source  string // see sourceID
	Passed  bool
	Seconds int
}

func recordPath(s Suite) string { return filepath.Join(recordDir, s.fileName()+".json") }

func (r record) save(s Suite) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(recordDir, 0o755); err != nil {
		return err
	}
	return os.WriteFile(recordPath(s), text, 0o644)
}

// loadRecord returns the zero record if a suite has none, or one that an interruption has cut short.
func loadRecord(s Suite) record {
	var r record
	text, err := os.ReadFile(recordPath(s))
	if err != nil || json.Unmarshal(text, &r) != nil {
		return record{}
	}
	return r
}

// status is what is known of a suite for one source.
type status string

const (
	passed status = "passed"
	failed status = "failed"
	notRun status = "not run"
)

func statusOf(s Suite, source string) status {
	r := loadRecord(s)
	switch {
	case source == "" || r.Source != source:
		return notRun
	case r.Passed:
		return passed
	}
	return failed
}

// sourceID returns a hash of all files that git does not ignore, as they are on disk. So a result counts for its
// commit whether that was made before or after the run, and never for an edited one.
func sourceID() (string, error) {
	list, err := git("ls-files", "-z", "--cached", "--others", "--exclude-standard")
	if err != nil {
		return "", err
	}
	hash := sha256.New()
	for _, name := range slices.Compact(slices.Sorted(strings.SplitSeq(list, "\x00"))) {
		info, err := os.Lstat(name)
		if errors.Is(err, fs.ErrNotExist) { // deleted, but still in git's index
			continue
		}
		if err != nil {
			return "", err
		}
		content, err := contentOf(name, info)
		if err != nil {
			return "", err
		}
		executable := info.Mode()&0o100 != 0
		fmt.Fprintf(hash, "%q %t %x\n", name, executable, sha256.Sum256(content))
	}
	return fmt.Sprintf("%x", hash.Sum(nil)), nil
}

func contentOf(name string, info fs.FileInfo) ([]byte, error) {
	switch {
	case info.Mode().IsRegular():
		return os.ReadFile(name)
	case info.Mode()&fs.ModeSymlink != 0:
		target, err := os.Readlink(name)
		return []byte(target), err
	}
	return nil, nil // another repository
}

func git(args ...string) (string, error) {
	var complaint strings.Builder
	cmd := exec.Command("git", args...)
	cmd.Stderr = &complaint
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("git %s: %w: %s", args[0], err, strings.TrimSpace(complaint.String()))
	}
	return strings.TrimSpace(string(out)), nil
}
