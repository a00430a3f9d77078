package statedir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// heldBackFile: starting the daemon would break the host, or did. The first two lines have the address ranges that
// this was found for, so that damage is not taken for other ranges. The rest is the reason.
// The unit stays enabled, so a corrected Nodefile needs no further step.
const heldBackFile = "held-back"

// ErrHeldBack is the error of a daemon that must not start with its present ranges.
var ErrHeldBack = errors.New("the daemon is held back to protect this host")

// HoldBack keeps the daemon from starting with some ranges, which are one line of text.
func HoldBack(dir, ranges string, reason error) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("create state directory: %w", err)
	}
	return writeMark(dir, heldBackFile, ranges+"\n"+ranges+"\n"+reason.Error())
}

// IsHeldBack reports whether there is such a mark, for any ranges.
func IsHeldBack(dir string) bool { return exists(dir, heldBackFile) }

// HeldBack returns ErrHeldBack with the reason, if the mark is for these ranges or damaged. It must exist.
func HeldBack(dir, ranges string) error {
	marked, rest, _ := strings.Cut(readMark(dir, heldBackFile), "\n")
	reason, intact := strings.CutPrefix(rest, marked+"\n")
	switch {
	case !intact:
		reason = "the file with the reason is damaged"
	case marked != ranges:
		return nil
	}
	return fmt.Errorf("%w: %s. To start it anyway, remove %s", ErrHeldBack, strings.ReplaceAll(reason, "\n", "; "),
		filepath.Join(dir, heldBackFile))
}

// Release removes the mark of HoldBack.
func Release(dir string) error { return removeMark(dir, heldBackFile) }
