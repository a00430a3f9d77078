package statedir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"nodenet/internal/state"
)

// formatFile holds the version of all files in the directory. The tables have it too, because a
// restore replaces them alone. Releases 91ffd3da and 36ac6160 wrote none.
const formatFile = "format"

// CheckFormat refuses a directory that a newer version has written.
func CheckFormat(dir string) error {
	path := filepath.Join(dir, formatFile)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read the format of the state directory: %w", err)
	}
	format, err := strconv.Atoi(strings.TrimSpace(string(b)))
	switch {
	case err != nil:
		return fmt.Errorf("%s holds no number: remove it if no newer version of nodenet has run here", path)
	case format > state.Format:
		return &state.NewerFormat{What: "the state directory " + dir, Format: format}
	}
	return nil
}

// NoteFormat marks the directory as one of this version's format.
func NoteFormat(dir string) error {
	if readMark(dir, formatFile) != formatText {
		return writeMark(dir, formatFile, formatText)
	}
	return nil
}

// formatText has a leading zero. Releases that keep no copy of the tables read it as the same number, and write it
// back without the zero when their daemon starts.
var formatText = "0" + strconv.Itoa(state.Format)

// olderReleaseRan reports whether the last daemon was of such a release. It must be called before NoteFormat.
func olderReleaseRan(dir string) bool { return readMark(dir, formatFile) == "2" }
