package statedir

import (
	"fmt"
	"log/slog"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"nodenet/gossip/identity"
	"nodenet/internal/state"
)

// WasRestored reports whether the tables are old: a snapshot was restored, or the
// directory is a copy. Such a node gives out no addresses until a peer has sent the
// changes since.
func WasRestored(dir string, store *state.Store, cluster *identity.Cluster, log *slog.Logger) bool {
	if Rebuilt(dir) {
		if copied(dir, store, log) { // the founder stays the founder: its copy has all ranges
			log.Warn("the cluster state is that of its copy: no addresses are allocated before a peer is in sync; "+
				"if no other node is left, stop the daemon, remove the file restored there and start again", "dir", dir)
			return true
		}
		return exists(dir, restoredFile)
	}
	if copied(dir, store, log) {
		log.Warn("the state directory was restored from a copy: its cluster state may be old; "+
			"if no other node is left, stop the daemon, remove the file restored there and start again", "dir", dir)
		// As after `nodectl snapshot restore`: the founder of the cluster waits for a peer, too.
		cluster.Bootstrap, cluster.Synced = false, false
		if err := cluster.Save(dir); err != nil {
			log.Error("cluster not saved", "err", err)
		}
	} else if !exists(dir, restoredFile) {
		return false
	}
	log.Warn("the state was restored: no addresses are allocated before a peer is in sync")
	return true
}

// rebuilt is in placeFile from the moment that the copy replaces the tables until WasRestored has seen them.
const rebuilt = "rebuilt from the copy"

// Rebuilt reports whether OpenTables has fallen back on the copy. It must be called before WasRestored.
func Rebuilt(dir string) bool { return readMark(dir, placeFile) == rebuilt }

// UpToDate removes the mark of a restore, once a peer has sent the changes since.
func UpToDate(dir string) error { return removeMark(dir, restoredFile) }

// NoteRestore leaves the marks of a restore: the epoch that must not be used again
// and, unless no other node is left, that the tables are old.
func NoteRestore(dir string, epoch uint64, alone bool) error {
	if err := writeMark(dir, epochFile, strconv.FormatUint(epoch, 10)); err != nil {
		return err
	}
	if err := removeMark(dir, placeFile); err != nil {
		return err
	}
	if alone {
		return UpToDate(dir)
	}
	return writeMark(dir, restoredFile, "by a snapshot")
}

const born = " born "

// placeOf names a file by its inode and its time of birth.
func placeOf(path string) (string, error) {
	var st unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_INO|unix.STATX_BTIME, &st); err != nil {
		return "", fmt.Errorf("look at %s: %w", path, err)
	}
	s := fmt.Sprintf("inode %d", st.Ino)
	if st.Mask&unix.STATX_BTIME != 0 {
		s += fmt.Sprintf(born+"%d.%09d", st.Btime.Sec, st.Btime.Nsec)
	}
	return s, nil
}

// copied reports whether the tables are in another file than when this daemon last
// opened them, so that the directory is a copy, perhaps an old one. It notes the file
// for the next time. A whole file system or machine that was reset to an earlier state
// is not recognized: see docs/operations/maintenance.md.
func copied(dir string, store *state.Store, log *slog.Logger) bool {
	now, err := placeOf(filepath.Join(dir, tablesFile))
	if err != nil {
		log.Warn("location of the cluster state not known", "err", err)
		return false
	}
	was := readMark(dir, placeFile)
	if was == now {
		return false
	}
	moved := was != "" && sharesSpace(store)
	if moved {
		// This mark comes first: a crash must not lose the only sign of the copy.
		if err := writeMark(dir, restoredFile, "copied"); err != nil {
			log.Error("the state was copied here, and that could not be noted", "err", err)
			return true
		}
	}
	if err := writeMark(dir, placeFile, now); err != nil {
		log.Warn("location of the cluster state not recorded", "err", err)
	}
	return moved
}

// sharesSpace reports whether other nodes own a part of the address space, so that
// they may have changed it since. A single node waits for no other.
func sharesSpace(store *state.Store) bool {
	sn := store.Snapshot()
	gone := sn.Gone()
	for r, nd := range state.All[state.Node](sn) {
		if r.ID.Owner != store.Self() && !nd.Left && !gone.Node(r.ID.Owner) {
			return true
		}
	}
	return false
}
