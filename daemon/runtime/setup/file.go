package setup

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"nodenet/internal/base/atomicfile"
)

// content is what is at a path: a link or a file.
type content struct {
	Link string      `json:"link,omitempty"`
	Text string      `json:"text,omitempty"`
	Mode fs.FileMode `json:"mode,omitempty"`
}

// same also compares what is missing, which is nil.
func same(a, b *content) bool { return a == b || a != nil && b != nil && *a == *b }

func look(path string) (*content, error) {
	fi, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if fi.Mode()&fs.ModeSymlink != 0 {
		to, err := os.Readlink(path)
		return &content{Link: to}, err
	}
	b, err := os.ReadFile(path)
	return &content{Text: string(b), Mode: fi.Mode().Perm()}, err
}

func (c *content) write(path string) error {
	switch {
	case c == nil:
		return os.Remove(path)
	case c.Link != "":
		return atomicfile.Link(c.Link, path)
	}
	return atomicfile.Write(path, []byte(c.Text), c.Mode)
}

// change is what Setup did to one file.
type change struct {
	Runtime string   `json:"runtime"`
	Then    string   `json:"then,omitempty"`
	Path    string   `json:"path"`
	Before  *content `json:"before"`
	After   *content `json:"after"`
	Made    []string `json:"made,omitempty"` // directories, the innermost first

	// UFW is the resolver address for which Setup has added a rule. Such a change is about no file.
	UFW string `json:"ufw,omitempty"`
}

// recordFile keeps the changes until they are undone. It is next to the Nodefile, because
// it describes files below /etc, whatever becomes of the node's tables.
const recordFile = "/etc/nodenet/runtimes.json"

func (s *setup) load() error {
	b, err := os.ReadFile(s.at(recordFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = json.Unmarshal(b, &s.changes)
	}
	if err != nil {
		return fmt.Errorf("read earlier changes of runtimes in %s: %w", recordFile, err)
	}
	return nil
}

// save writes the record, which only root may read: daemon.json may have passwords.
func (s *setup) save() error {
	path := s.at(recordFile)
	if len(s.changes) == 0 {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	b, err := json.MarshalIndent(s.changes, "", "  ")
	if err != nil {
		return fmt.Errorf("encode changes: %w", err)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return atomicfile.Write(path, append(b, '\n'), 0o600)
}

// earlier returns what an earlier Setup did to a path.
func (s *setup) earlier(path string) *change {
	if i := slices.IndexFunc(s.changes, func(c change) bool { return c.Path == path }); i >= 0 {
		return &s.changes[i]
	}
	return nil
}

// missingDirs returns the directories that a file needs, the innermost first.
func (s *setup) missingDirs(path string) (out []string) {
	for dir := filepath.Dir(path); ; dir = filepath.Dir(dir) {
		if _, err := os.Stat(s.at(dir)); err == nil || dir == "/" {
			return out
		}
		out = append(out, dir)
	}
}
