// Package memstore holds sockets between two processes of a test, as a service
// manager does.
package memstore

import (
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/fdstore"
)

// Store is a fdstore.Store in memory. It fails the test when a name is kept
// twice.
type Store struct {
	t testing.TB

	mu    sync.Mutex
	files map[string]*os.File
	taken map[string]bool // by the process that runs
}

// New returns an empty store.
func New(t testing.TB) *Store {
	s := &Store{t: t, files: map[string]*os.File{}, taken: map[string]bool{}}
	t.Cleanup(func() {
		for _, f := range s.files {
			f.Close()
		}
	})
	return s
}

// Next begins another process: it returns its sockets with a prefix.
func (s *Store) Next(prefix string) *fdstore.Sockets {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.taken)
	return fdstore.New(s, prefix, slog.New(slog.DiscardHandler))
}

// lend calls do with a file's descriptor. (*os.File).Fd would make it blocking.
func (s *Store) lend(f *os.File, do func(fd uintptr)) {
	c, err := f.SyscallConn()
	if err == nil {
		err = c.Control(do)
	}
	if err != nil {
		s.t.Error(err)
	}
}

func (s *Store) dup(fd uintptr, name string) *os.File {
	n, err := unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		s.t.Error(err)
	}
	return os.NewFile(uintptr(n), name)
}

// Take implements fdstore.Store.
func (s *Store) Take(name string) *os.File {
	s.mu.Lock()
	taken := s.taken[name]
	s.taken[name] = true
	s.mu.Unlock()
	if taken {
		return nil
	}
	return s.File(name)
}

// File returns what is kept under a name without taking it; nil: nothing is.
func (s *Store) File(name string) (f *os.File) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.files[name] != nil {
		s.lend(s.files[name], func(fd uintptr) { f = s.dup(fd, name) })
	}
	return f
}

// Keep implements fdstore.Store.
func (s *Store) Keep(name string, c syscall.RawConn) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.files[name] != nil {
		s.t.Errorf("%s is kept already", name)
	}
	s.taken[name] = true
	return c.Control(func(fd uintptr) { s.files[name] = s.dup(fd, name) })
}

// Drop implements fdstore.Store.
func (s *Store) Drop(name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.files[name] == nil {
		return fmt.Errorf("%s is not kept", name)
	}
	err := s.files[name].Close()
	delete(s.files, name)
	return err
}

// Left implements fdstore.Store.
func (s *Store) Left() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s.files)), func(name string) bool { return s.taken[name] })
}

// Names returns the names of all that is kept, sorted.
func (s *Store) Names() []string { return slices.Sorted(maps.Keys(s.Inodes())) }

// Inodes returns the inode of each name's file.
func (s *Store) Inodes() map[string]uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := map[string]uint64{}
	for name, f := range s.files {
		var st unix.Stat_t
		s.lend(f, func(fd uintptr) {
			if err := unix.Fstat(int(fd), &st); err != nil {
				s.t.Error(err)
			}
		})
		out[name] = st.Ino
	}
	return out
}
