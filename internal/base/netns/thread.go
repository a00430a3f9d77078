package netns

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"sync"

	"golang.org/x/sys/unix"
)

// Current is the path of the calling thread's network namespace.
const Current = "/proc/thread-self/ns/net"

// OnThread runs fn on an operating system thread of its own, which ends
// afterwards, together with all changes that fn made to it.
func OnThread(fn func() error) error { return rethrow(<-start(func() error { return catch(fn) })) }

// panicError carries a panic to the goroutine of the caller, whose supervisor can survive it.
type panicError string

func (p panicError) Error() string { return string(p) }

func catch(fn func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = panicError(fmt.Sprintf("%v\n%s", p, debug.Stack()))
		}
	}()
	return fn()
}

func rethrow(err error) error {
	if p, ok := errors.AsType[panicError](err); ok {
		panic(p)
	}
	return err
}

func start(fn func() error) <-chan error {
	errc := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
		errc <- fn()
	}()
	return errc
}

// Alone runs fn in a network namespace of its own, which ends with it.
func Alone(fn func() error) error {
	return OnThread(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("create a network namespace: %w", err)
		}
		return fn()
	})
}

// In runs fn on a thread that is in the network namespace at path. Sockets that fn opens
// stay in that namespace.
func In(path string, fn func() error) error {
	return OnThread(func() error {
		if err := enterPath(path); err != nil {
			return err
		}
		return fn()
	})
}

// Visit is In for frequent calls: the thread returns from the namespace, and is used again. fn must change nothing else
// of the thread.
func Visit(ns *os.File, fn func() error) error {
	raw, err := ns.SyscallConn() // unlike Fd, it is safe beside Close
	if err != nil {
		return err
	}
	return OnThread(func() error {
		home, err := Open(Current)
		if err != nil {
			return err
		}
		defer func() { _ = home.Close() }()
		closed := raw.Control(func(fd uintptr) { err = unix.Setns(int(fd), unix.CLONE_NEWNET) })
		if err = errors.Join(closed, err); err != nil {
			return fmt.Errorf("enter network namespace %s: %w", ns.Name(), err)
		}
		err = fn()
		if enter(home) == nil {
			runtime.UnlockOSThread()
		}
		return err
	})
}

// Open opens a network namespace, for a request that makes a link in it.
func Open(path string) (*os.File, error) {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open network namespace %s: %w", path, err)
	}
	return os.NewFile(uintptr(fd), path), nil
}

func enterPath(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("open network namespace: %w", err)
	}
	defer func() { _ = f.Close() }()
	return enter(f)
}

// enter moves the calling thread into a network namespace.
func enter(ns *os.File) error {
	if err := unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET); errors.Is(err, unix.EINVAL) {
		return fmt.Errorf("enter network namespace %s: not a namespace", ns.Name())
	} else if err != nil {
		return fmt.Errorf("enter network namespace %s: %w", ns.Name(), err)
	}
	return nil
}

// ErrClosed is the error of Thread.Do after Close.
var ErrClosed = errors.New("the network namespace is closed")

// Thread is an operating system thread that stays in one network namespace. Sockets and
// /proc/sys/net belong to the namespace of the thread that opens them. It is safe for concurrent use.
type Thread struct {
	work chan func()
	done chan struct{}
	once sync.Once
}

// Stay starts a Thread in the network namespace of the calling thread. It needs no privilege if new
// threads start in that namespace anyhow.
func Stay() (*Thread, error) {
	ns, err := Open(Current)
	if err != nil {
		return nil, err
	}
	defer func() { _ = ns.Close() }()
	t := &Thread{work: make(chan func()), done: make(chan struct{})}
	entered := make(chan struct{})
	failed := start(func() error {
		if !IsCurrent(ns) {
			if err := enter(ns); err != nil {
				return err
			}
		}
		close(entered)
		for {
			select {
			case f := <-t.work:
				f()
			case <-t.done:
				return nil
			}
		}
	})
	select {
	case <-entered:
		return t, nil
	case err := <-failed:
		return nil, err
	}
}

// IsCurrent reports whether the calling thread is in a namespace.
func IsCurrent(ns *os.File) bool {
	want, err1 := ns.Stat()
	have, err2 := os.Stat(Current)
	return err1 == nil && err2 == nil && os.SameFile(want, have)
}

// Do runs f on the thread and returns its error.
func (t *Thread) Do(f func() error) error {
	res := make(chan error, 1)
	select {
	case t.work <- func() { res <- catch(f) }:
		return rethrow(<-res)
	case <-t.done:
		return ErrClosed
	}
}

// Close ends the thread.
func (t *Thread) Close() { t.once.Do(func() { close(t.done) }) }
