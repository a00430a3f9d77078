package statedir

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"nodenet/internal/base/atomicfile"
	"nodenet/internal/state"
	"nodenet/internal/state/disk"
)

const (
	tablesFile = "state.db"
	copyFile   = "state.copy" // see disk.DB.KeepCopy
)

// OpenTables opens the cluster state, and keeps its copy up to date. If the file is damaged or has disappeared, the
// copy takes its place, or else an empty one. That is noted as an Incident. The caller holds the lock.
func OpenTables(dir, cluster string, self state.NodeID, log *slog.Logger) (*disk.DB, error) {
	db, reason, err := openIntact(dir, cluster, log)
	if reason != "" {
		if err := replaceTables(dir, cluster, reason, log); err != nil {
			return nil, fmt.Errorf("%s is damaged (%s), and cannot be replaced: %w: make room on its disk or repair it, "+
				"and start again", filepath.Join(dir, tablesFile), reason, err)
		}
		db, err = disk.Open(filepath.Join(dir, tablesFile), log)
	}
	if err != nil {
		return nil, err
	}
	if err := db.KeepCopy(disk.CopyOptions{Path: filepath.Join(dir, copyFile), Cluster: cluster, Self: self}); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return db, nil
}

// openIntact returns the tables, or how they are damaged.
func openIntact(dir, cluster string, log *slog.Logger) (db *disk.DB, reason string, err error) {
	if !exists(dir, tablesFile) && hadTables(dir, cluster) {
		return nil, "it is missing", nil
	}
	db, err = disk.Open(filepath.Join(dir, tablesFile), log)
	if damaged, ok := errors.AsType[*disk.Damaged](err); ok {
		return nil, damaged.Reason, nil
	}
	return db, "", err
}

// hadTables reports whether a daemon has saved the state of this cluster in the directory.
func hadTables(dir, cluster string) bool {
	c, err := disk.ReadCopy(filepath.Join(dir, copyFile))
	if err == nil {
		return belongsTo(c, cluster)
	}
	return exists(dir, copyFile) || exists(dir, filesCopy)
}

// belongsTo also accepts the copy of a node that had not met its cluster when it started.
func belongsTo(c *disk.Copy, cluster string) bool { return c.Cluster == "" || c.Cluster == cluster }

// replaceTables sets the damaged file aside. After a crash at any step, the next start ends with the same result.
func replaceTables(dir, cluster, reason string, log *slog.Logger) error {
	path := filepath.Join(dir, tablesFile)
	next := path + ".rebuilding"
	in := Incident{File: tablesFile, Reason: reason, At: time.Now()}
	if exists(dir, tablesFile) {
		in.Kept = asideName(dir, tablesFile)
	}
	c, flaw := usableCopy(dir, cluster)
	in.CopyFlaw = flaw
	if c != nil {
		in.CopyAt = c.At
		if err := c.Rebuild(next); err != nil {
			os.Remove(next)
			return err
		}
		if err := writeMark(dir, placeFile, rebuilt); err != nil {
			return err
		}
	}
	if err := noteIncident(dir, in); err != nil {
		return err
	}
	if in.Kept != "" {
		if err := os.Rename(path, filepath.Join(dir, in.Kept)); err != nil {
			return err
		}
	}
	if c != nil {
		if err := os.Rename(next, path); err != nil {
			return err
		}
	}
	if flaw != "" {
		if err := rename(dir, copyFile, asideName(dir, copyFile)); err != nil {
			return err
		}
	}
	log.Error("state file unreadable, set aside", "file", path, "kept", filepath.Join(dir, in.Kept), "result", in.text(dir))
	return atomicfile.SyncDir(dir)
}

// usableCopy returns the copy if it can be used, and what is wrong with it.
func usableCopy(dir, cluster string) (c *disk.Copy, flaw string) {
	c, err := disk.ReadCopy(filepath.Join(dir, copyFile))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, "there is no copy"
	case err != nil:
		return nil, "the copy is damaged too"
	case !belongsTo(c, cluster):
		return nil, "the copy belongs to another cluster"
	case olderReleaseRan(dir):
		return nil, "the copy lacks the changes that an older release has made since"
	case c.Cut:
		return c, "the rest of the copy is damaged too, so access that was removed since may be back"
	}
	return c, ""
}

// RetireCopy renames the copy. Call it before other tables take the place of those that it follows.
func RetireCopy(dir, suffix string) error {
	if err := rename(dir, copyFile, copyFile+suffix); err != nil {
		return err
	}
	return atomicfile.SyncDir(dir)
}

// ForgetFormerCluster removes the traces of a cluster whose files the operator has removed, so that they are not taken
// for lost.
func ForgetFormerCluster(dir string) error {
	if exists(dir, clusterFile) || exists(dir, tablesFile) {
		return nil
	}
	return errors.Join(erase(dir, filesCopy), putAway(dir, []string{copyFile, incidentsFile}))
}
