// Package statedir manages a node's state directory: the lock, marks that outlive the daemon, and the recovery of
// damaged files.
package statedir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/atomicfile"
	"nodenet/internal/state"
)

// The marks.
const (
	// leftFile: the node left its cluster. A service manager's restart must not bring
	// it back by accident.
	leftFile = "left"
	// restoredFile: the tables are old, because they were restored. The node gives out
	// no addresses until a peer has sent the changes since.
	restoredFile = "restored"
	// epochFile holds an epoch that must not be used again, where the tables may not
	// contain it.
	epochFile = "epoch"
	placeFile = "place" // see copied
)

func writeMark(dir, mark, text string) error {
	return atomicfile.Write(filepath.Join(dir, mark), []byte(text+"\n"), 0o600)
}

func readMark(dir, mark string) string {
	b, _ := os.ReadFile(filepath.Join(dir, mark))
	return strings.TrimSpace(string(b))
}

// exists counts a file that cannot be looked at. A mark counts by its presence, since its text may be damaged.
func exists(dir, file string) bool {
	_, err := os.Lstat(filepath.Join(dir, file))
	return !errors.Is(err, fs.ErrNotExist)
}

// rename renames a file, if it exists.
func rename(dir, from, to string) error {
	if err := os.Rename(filepath.Join(dir, from), filepath.Join(dir, to)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func removeMark(dir, mark string) error {
	if err := os.Remove(filepath.Join(dir, mark)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove a mark in the state directory: %w", err)
	}
	return nil
}

// ErrLeft is the error of a node that left its cluster: starting it again changes
// nothing.
var ErrLeft = errors.New("this node left its cluster")

// Open creates the directory where it is missing and locks it. It refuses one that
// a daemon uses, and one of a newer format.
func Open(dir string) (*os.File, error) {
	if err := CheckFormat(dir); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("create state directory: %w", err)
	}
	f, err := os.OpenFile(filepath.Join(dir, lockFile), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock state directory: %w", err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		return nil, fmt.Errorf("the daemon is running on %s: stop it first (systemctl stop nodenet), or choose "+
			"another directory with node { state_dir … }", dir)
	}
	return f, nil
}

const lockFile = "lock"

// InUse reports whether a process has locked the directory.
func InUse(dir string) bool {
	f, err := os.Open(filepath.Join(dir, lockFile))
	if err != nil {
		return false
	}
	defer f.Close()
	return errors.Is(unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB), unix.EWOULDBLOCK)
}

// Full reports whether df(1) would show no available space for the directory.
func Full(dir string) bool {
	var st unix.Statfs_t
	return unix.Statfs(dir, &st) == nil && st.Blocks > 0 && st.Bavail == 0
}

// UsedBy reports whether a process has the directory's lock open.
func UsedBy(dir string, pid int) bool {
	lock, err := os.Stat(filepath.Join(dir, lockFile))
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	return err == nil && slices.ContainsFunc(files, func(path string) bool {
		f, err := os.Stat(path)
		return err == nil && os.SameFile(f, lock)
	})
}

// Left returns ErrLeft with the time, if the node of a directory left its cluster.
func Left(dir string) error {
	if !exists(dir, leftFile) {
		return nil
	}
	when := readMark(dir, leftFile)
	if _, err := time.Parse(time.RFC3339, when); err != nil {
		when = "an unknown date"
	}
	return fmt.Errorf("%w on %s: run `nodectl join TOKEN` to join one, or `nodectl init` to create a new one",
		ErrLeft, when)
}

// NoteLeaving writes the mark of Left.
func NoteLeaving(dir string) error { return writeMark(dir, leftFile, time.Now().Format(time.RFC3339)) }

// ForgetLeaving removes the mark, for a node that joins again.
func ForgetLeaving(dir string) error { return removeMark(dir, leftFile) }

const (
	clusterFile = "cluster.json"
	secretFile  = "cluster.secret"
	keyringFile = "keyring.json"
	tokensFile  = "tokens.json"
)

// LoginsFile has the authentication services that routes from labels have chosen.
const LoginsFile = "logins.json"

// EventsFile has the recent history of the cluster.
const EventsFile = "events.jsonl"

// DNSStatsDir has the DNS statistics and the query log.
const DNSStatsDir = "dns-stats"

// SeenFile has the machines that the node has observed on its LANs.
const SeenFile = "seen.cbor"

// MinEpoch is above every epoch that this node is known to have used, also before its
// tables were restored or other nodes forgot it.
func MinEpoch(dir string, store *state.Store) uint64 {
	saved, _ := strconv.ParseUint(readMark(dir, epochFile), 10, 64)
	return max(store.Snapshot().WasForgotten(), saved, store.Epoch()) + 1
}
