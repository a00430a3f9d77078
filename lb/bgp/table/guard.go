package table

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/backoff"
)

const (
	// Heartbeat is how often the daemon extends the life of the routes.
	Heartbeat = time.Second
	// startWait is how long the daemon and a new guard wait for each other.
	startWait = 10 * time.Second
)

// Guard is a process that flushes the table when the daemon stays dead or hangs, since IPv4 routes cannot expire. The
// daemon writes lifetimes into a named pipe. When the last one has passed, the guard flushes and exits.
//
// A guard outlives an upgrade, so the format is fixed: nanoseconds, in eight bytes, big-endian.
type Guard struct {
	Pipe  string                      // path
	Start func(context.Context) error // starts a process that calls Run; only Table needs it
}

// Run is the guard's process. If ctx ends, the routes stay, and the daemon starts another guard.
func (g Guard) Run(ctx context.Context) error {
	pipe, err := os.OpenFile(g.Pipe, os.O_RDWR, 0) // as a writer too, so that it never reads EOF
	if err != nil {
		return err
	}
	defer func() { _ = pipe.Close() }()
	defer context.AfterFunc(ctx, func() { _ = pipe.Close() })()
	if err := lock(pipe); err != nil {
		return fmt.Errorf("another guard reads %s: %w", g.Pipe, err)
	}
	for life := startWait; err == nil; {
		if err = pipe.SetReadDeadline(time.Now().Add(life)); err == nil {
			err = binary.Read(pipe, binary.BigEndian, &life)
		}
	}
	if ctx.Err() != nil {
		return nil
	}
	_, err = flush()
	return err
}

// lock avoids File.Fd, which disables deadlines.
func lock(f *os.File) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	errControl := raw.Control(func(fd uintptr) { err = unix.Flock(int(fd), unix.LOCK_EX|unix.LOCK_NB) })
	return errors.Join(errControl, err)
}

// send fails if no guard runs.
func (g Guard) send(life time.Duration) error {
	pipe, err := os.OpenFile(g.Pipe, os.O_WRONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	return errors.Join(pipe.SetWriteDeadline(time.Now().Add(startWait)), binary.Write(pipe, binary.BigEndian, life),
		pipe.Close())
}

// launch starts a guard, and gives it a lifetime.
func (g Guard) launch(ctx context.Context, life time.Duration) error {
	if err := unix.Mkfifo(g.Pipe, 0o600); err != nil && !errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("create %s: %w", g.Pipe, err)
	}
	ctx, cancel := context.WithTimeout(ctx, startWait)
	defer cancel()
	if err := g.Start(ctx); err != nil {
		return err
	}
	for {
		if err := g.send(life); err == nil || !backoff.Sleep(ctx, 10*time.Millisecond) {
			return err
		}
	}
}

// Cleanup flushes the table, ends the guard, and describes the deleted routes. Without the pipe there are none.
func (g Guard) Cleanup() ([]string, error) {
	if _, err := os.Stat(g.Pipe); errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	done, err := flush()
	if err != nil {
		return done, err
	}
	_ = g.send(0) // it may have ended already
	return done, os.Remove(g.Pipe)
}
