package overlay

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"nodenet/internal/base/atomicfile"
)

// former is a file with what the host had before nodenet's first change, for Cleanup. It
// is complete on disk before the change is made.
type former[T any] struct {
	dir  string // empty: nothing is recorded
	name string
	what string // for errors
}

func (f former[T]) file() string { return filepath.Join(f.dir, f.name) }

// load returns what is recorded, by name; nothing when there is no file.
func (f former[T]) load() (map[string]T, error) {
	all := map[string]T{}
	if f.dir == "" {
		return all, nil
	}
	b, err := os.ReadFile(f.file())
	if errors.Is(err, fs.ErrNotExist) {
		return all, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read former %s: %w", f.what, err)
	}
	if err := json.Unmarshal(b, &all); err != nil {
		return nil, fmt.Errorf("read former %s from %s: %w; remove the file if their restoring at cleanup does not matter",
			f.what, f.file(), err)
	}
	return all, nil
}

// save replaces the file if it differs, or removes it when there is nothing to record.
func (f former[T]) save(all map[string]T) error {
	if len(all) == 0 {
		if err := os.Remove(f.file()); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove the record of former %s: %w", f.what, err)
		}
		return nil
	}
	b, err := json.MarshalIndent(all, "", "  ")
	b = append(b, '\n')
	if was, _ := os.ReadFile(f.file()); err == nil && !bytes.Equal(b, was) {
		err = atomicfile.Write(f.file(), b, 0o600)
	}
	if err != nil {
		return fmt.Errorf("record former %s: %w", f.what, err)
	}
	return nil
}
