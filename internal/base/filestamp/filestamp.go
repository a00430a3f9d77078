// Package filestamp decides whether a file has changed, without reading it.
//
// The modification time cannot decide that: Nix gives all files the same one, and `cp -p`, rsync and tar restore it.
// No program can set the time of the last status change (ctime, see inode(7)), and a replaced file has another inode.
package filestamp

import (
	"fmt"
	"io/fs"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Stamp identifies a version of a file, and is compared with ==. A new owner or mode also makes a new version, because
// it may make the file readable. The zero value is that of a missing or unreachable file.
//
// Take the stamp before reading the file, so that the next stamp reveals a write during the read.
type Stamp struct {
	device, inode     uint64
	size              int64
	modified, changed syscall.Timespec
}

// Of returns the stamp of the file that a path resolves to now, through all symbolic links.
// It waits for a few milliseconds if the file has just changed.
func Of(path string) Stamp {
	info, err := os.Stat(path)
	if err != nil {
		return Stamp{}
	}
	return From(info)
}

// From is Of for a caller that has the result of os.Stat, which may be nil.
func From(info fs.FileInfo) Stamp {
	if info == nil {
		return Stamp{}
	}
	st := info.Sys().(*syscall.Stat_t)
	awaitNextTick(time.Unix(st.Ctim.Unix()))
	return Stamp{device: st.Dev, inode: st.Ino, size: st.Size, modified: st.Mtim, changed: st.Ctim}
}

// String returns a form that can be stored. It is never empty, and differs for different stamps.
func (s Stamp) String() string {
	return fmt.Sprintf("%d:%d %d %d %d", s.device, s.inode, s.size, s.modified.Nano(), s.changed.Nano())
}

// longestTick is twice the tick of a kernel with HZ=100. A file that is further ahead was dated by another clock.
const longestTick = 20 * time.Millisecond

// awaitNextTick returns once another write would get a later ctime. Before Linux 6.13, and on some file systems since,
// all writes within a tick of the kernel's coarse clock get the same one.
func awaitNextTick(changed time.Time) {
	if time.Since(changed) > time.Second { // saves the system call
		return
	}
	for {
		ahead := changed.Sub(coarseNow())
		if ahead < 0 || ahead > longestTick {
			return
		}
		interval := unix.NsecToTimespec(int64(time.Millisecond))
		_ = unix.Nanosleep(&interval, nil) // a signal only shortens it; time.Sleep may follow a test's clock
	}
}

func coarseNow() time.Time {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_REALTIME_COARSE, &now) // after a failure, the file is too far ahead to wait
	return time.Unix(now.Unix())
}
