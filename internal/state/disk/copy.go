package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	bolt "go.etcd.io/bbolt"

	"nodenet/internal/base/atomicfile"
	"nodenet/internal/state"
)

const (
	copyDelay   = 10 * time.Minute // for changes that may wait
	copyRetry   = 30 * time.Second
	maxPending  = 1 << 20   // bytes of changes that wait
	minAppended = 256 << 10 // bytes that may be appended to a small copy before it is rewritten
)

// urgency says when a change must reach the copy.
type urgency int

const (
	delayed urgency = iota // within copyDelay
	written                // before Commit returns, but a power cut may lose it
	synced                 // before Commit returns
)

// urgencyOf lists the kinds that change often and remove no access. All others, unknown ones too, may remove some.
func urgencyOf(id state.ID, self state.NodeID) urgency {
	switch id.Kind {
	case state.KindLease, state.KindHealth, state.KindShadow, state.KindSynced, state.KindHorizon,
		state.KindSlice, state.KindObjectProblems, state.KindWatcher:
		return delayed
	case state.KindEndpoint, state.KindReleased, state.KindFixedAddr, state.KindNameClaim:
		if id.Owner == self { // a power cut ends the workload too
			return written
		}
		return delayed
	case state.KindBlock, state.KindPublish:
		if id.Owner != self { // they come and go with another node's workloads, and have no effect without it
			return delayed
		}
	}
	return synced
}

// CopyOptions describe the copy of a state file.
type CopyOptions struct {
	Path    string
	Cluster string       // ID; empty: not known yet
	Self    state.NodeID // whose state it is
}

// copier keeps the copy up to date. DB.mu guards it.
type copier struct {
	CopyOptions
	file        *os.File // nil: there is no copy
	size, first int64    // of the file, and of its first frame
	unsynced    bool

	pending      map[entryID]entry
	pendingBytes int
	timer        *time.Timer // nil: nothing is due
}

type entryID struct {
	head bool
	key  string
}

// KeepCopy makes all commits reach a second file, which is brought up to date first. If that fails, there is no copy
// until a later attempt succeeds: see CopyError. The error means that an outdated one could not be removed.
func (d *DB) KeepCopy(o CopyOptions) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.copy = &copier{CopyOptions: o, pending: map[entryID]entry{}}
	drafts, _ := filepath.Glob(filepath.Join(filepath.Dir(o.Path), "."+filepath.Base(o.Path)+".*")) // after a crash
	for _, draft := range drafts {
		os.Remove(draft)
	}
	c, err := ReadCopy(o.Path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		d.log.Warn("copy of the cluster state is damaged, and is written again", "err", err)
	case !c.Cut && c.Cluster == o.Cluster && c.last().Sum == d.sum && c.last().Format == d.Format():
		_ = d.copy.open(c.firstSize) // otherwise it is rewritten
	}
	return d.updateCopy(synced)
}

// CopyError returns why the copy is missing or outdated, or nil. It does not wait for the disk.
func (d *DB) CopyError() error {
	if err := d.copyErr.Load(); err != nil {
		return *err
	}
	return nil
}

// copyChanges takes what a commit has written.
func (d *DB) copyChanges(changes []entry, u urgency) error {
	c := d.copy
	if c.file == nil { // the timer tries again
		if u == synced {
			return c.remove()
		}
		return nil
	}
	for _, e := range changes {
		id := entryID{e.Head, string(e.Key)}
		old := c.pending[id]
		c.pending[id] = e
		c.pendingBytes += len(e.Key) + len(e.Value) - len(old.Key) - len(old.Value)
	}
	if u == delayed && (c.pendingBytes < maxPending || d.CopyError() != nil) {
		d.updateCopyIn(copyDelay)
		return nil
	}
	return d.updateCopy(u)
}

func (d *DB) updateCopyIn(wait time.Duration) {
	c := d.copy
	if c.timer != nil {
		return
	}
	var timer *time.Timer
	timer = time.AfterFunc(wait, func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		if c.timer == timer {
			c.timer = nil
			d.noteCopy(d.writeCopy(synced))
		}
	})
	c.timer = timer
}

// updateCopy writes what is pending. A copy that misses a synced change would revive access, so it is removed. That
// needs no space: a full disk does not prevent a revocation.
func (d *DB) updateCopy(u urgency) error {
	err := d.writeCopy(u)
	d.noteCopy(err)
	if err == nil || u != synced {
		return nil
	}
	return d.copy.remove()
}

func (c *copier) remove() error {
	c.close()
	err := os.Remove(c.Path)
	if err == nil {
		err = atomicfile.SyncDir(filepath.Dir(c.Path))
	}
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	// EIO makes the store undo the commit.
	return fmt.Errorf("the outdated copy stays: %w: %w", err, syscall.EIO)
}

// noteCopy takes the result of writeCopy, and schedules the next one.
func (d *DB) noteCopy(err error) {
	c := d.copy
	if err != nil {
		if d.copyErr.Swap(&err) == nil {
			d.log.Warn("copy of the cluster state not written", "err", err)
			c.stopTimer()
		}
		d.updateCopyIn(copyRetry)
		return
	}
	if d.copyErr.Swap(nil) != nil {
		d.log.Info("copy of the cluster state is written again")
	}
	if c.unsynced {
		d.updateCopyIn(copyDelay)
	} else {
		c.stopTimer()
	}
}

// writeCopy appends the pending changes. It rewrites a copy that has doubled, so the cost follows the changes.
func (d *DB) writeCopy(u urgency) error {
	c := d.copy
	if c.file != nil && c.disturbed() {
		c.close()
	}
	if c.file == nil || c.size-c.first > max(c.first, minAppended) {
		if err := d.rewriteCopy(); err == nil || c.file == nil {
			return err
		}
	}
	if len(c.pending) > 0 {
		b, err := d.frame(slices.Collect(maps.Values(c.pending)))
		if err != nil {
			return err
		}
		if _, err := c.file.WriteAt(b, c.size); err != nil {
			return errors.Join(err, c.file.Truncate(c.size))
		}
		c.size += int64(len(b))
		c.unsynced = true
		c.forgetPending()
	}
	if u != synced || !c.unsynced {
		return nil
	}
	if err := c.file.Sync(); err != nil {
		c.close() // the kernel may have dropped the pages, so a second sync would prove nothing
		return err
	}
	c.unsynced = false
	return nil
}

// rewriteCopy replaces the copy by one frame with all entries.
func (d *DB) rewriteCopy() error {
	var b []byte
	err := d.bolt.View(func(tx *bolt.Tx) (err error) {
		var all []entry
		if eachEntry(tx, func(e entry) { all = append(all, e) }) != d.sum {
			return fmt.Errorf("%s no longer matches its checksum", d.path)
		}
		b, err = d.frame(all)
		return err
	})
	if err != nil {
		return err
	}
	c := d.copy
	if err := atomicfile.Write(c.Path, b, 0o600); err != nil {
		if c.file != nil && c.disturbed() { // only the sync of the directory failed
			c.close()
		}
		return err
	}
	c.close()
	return c.open(int64(len(b)))
}

func (d *DB) frame(entries []entry) ([]byte, error) {
	return encodeFrame(frame{Cluster: d.copy.Cluster, At: time.Now().Unix(), Format: d.Format(), Sum: d.sum}, entries)
}

// open prepares to append to the file, whose first frame has the given size.
func (c *copier) open(first int64) error {
	f, err := os.OpenFile(c.Path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err != nil {
		return errors.Join(err, f.Close())
	}
	c.file, c.size, c.first = f, info.Size(), first
	return nil
}

// disturbed reports whether the open file was removed, replaced or truncated.
func (c *copier) disturbed() bool {
	held, err1 := c.file.Stat()
	named, err2 := os.Stat(c.Path)
	return err1 != nil || err2 != nil || !os.SameFile(held, named) || held.Size() != c.size
}

func (c *copier) close() {
	if c.file != nil {
		c.file.Close()
	}
	c.file, c.unsynced = nil, false
	c.forgetPending()
}

func (c *copier) forgetPending() {
	c.pending, c.pendingBytes = map[entryID]entry{}, 0
}

func (c *copier) stopTimer() {
	if c.timer != nil {
		c.timer.Stop()
	}
	c.timer = nil
}
