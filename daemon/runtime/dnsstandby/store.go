package dnsstandby

import (
	"errors"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"

	"nodenet/daemon/runtime/docker/dnsproxy"
	"nodenet/internal/base/fdstore"
)

// store is the service manager's fdstore.Store, with a copy in the standby of the sockets that workloads query. So the
// next daemon gets the same sockets also after a stop, when the service manager has closed its own.
type store struct {
	manager   fdstore.Store // nil: there is none
	resolvers []netip.Addr
	changed   func()

	mu     sync.Mutex
	held   descriptors     // that the standby should have
	left   map[string]bool // those of held that it has returned, and nothing has taken yet
	unsent map[string]bool // names that have changed
}

func (s *store) isShared(name string) bool {
	isAt := func(a netip.Addr) bool {
		at := netip.AddrPortFrom(a, 53)
		return strings.HasPrefix(name, ResolverSockets+fdstore.Name("udp", at)+"-") ||
			strings.HasPrefix(name, ResolverSockets+fdstore.Name("tcp", at)+"-")
	}
	return strings.HasPrefix(name, ProxySockets) || slices.ContainsFunc(s.resolvers, isAt)
}

// isManaged omits the network namespaces, which the next daemon opens by their paths.
func (s *store) isManaged(name string) bool {
	return s.manager != nil && !strings.HasPrefix(name, ProxySockets+dnsproxy.KeptNetns)
}

// Take implements fdstore.Store.
func (s *store) Take(name string) *os.File {
	var f *os.File
	if s.isManaged(name) {
		f = s.manager.Take(name)
	}
	keep := s.share
	if f == nil {
		f = s.takeLeft(name)
		keep = s.Keep
	}
	if f == nil {
		return nil
	}
	if raw, err := f.SyscallConn(); err == nil {
		_ = keep(name, raw) // the socket serves all the same, until this process ends
	}
	return f
}

func (s *store) takeLeft(name string) *os.File {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.left[name] {
		return nil
	}
	f, _ := s.held[name].file(name) // after an error, the caller opens a new socket
	return f
}

// Keep implements fdstore.Store.
func (s *store) Keep(name string, c syscall.RawConn) error {
	err := s.share(name, c)
	if s.isManaged(name) {
		err = errors.Join(err, s.manager.Keep(name, c))
	}
	return err
}

func (s *store) share(name string, c syscall.RawConn) error {
	if !s.isShared(name) {
		return nil
	}
	d, err := duplicateOf(c)
	if err != nil {
		return err
	}
	s.change(name, func() { s.held.put(name, d) })
	return nil
}

func (s *store) change(name string, do func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	do()
	delete(s.left, name)
	s.unsent[name] = true
	s.changed()
}

// Drop implements fdstore.Store.
func (s *store) Drop(name string) error {
	s.change(name, func() { s.held.drop(name) })
	if s.isManaged(name) {
		return s.manager.Drop(name)
	}
	return nil
}

// Left implements fdstore.Store.
func (s *store) Left() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	names := slices.Collect(maps.Keys(s.left))
	if s.manager != nil {
		names = append(names, s.manager.Left()...)
	}
	return names
}

// inherit takes what a standby has returned at the daemon's start.
func (s *store) inherit(returned descriptors) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, d := range returned {
		if s.isShared(name) { // the resolver may have another address by now
			s.held.put(name, d)
			s.left[name] = true
		} else {
			d.close()
			s.unsent[name] = true
		}
	}
}

// resend is for a standby that has other descriptors than this store expects. It closes the returned ones.
func (s *store) resend(returned descriptors) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name := range s.held {
		s.unsent[name] = true
	}
	for name, d := range returned {
		d.close()
		s.unsent[name] = true
	}
}

// send passes on the changes. It holds no lock while it writes, since the standby may hang.
func (s *store) send(c *conn) error {
	s.mu.Lock()
	names := s.unsent
	s.unsent = map[string]bool{}
	s.mu.Unlock()
	for name := range names {
		if err := s.sendOne(c, name); err != nil {
			return err
		}
	}
	return nil
}

func (s *store) sendOne(c *conn, name string) (err error) {
	s.mu.Lock()
	d, has := s.held[name]
	if has {
		d, err = duplicate(int(d))
	}
	s.mu.Unlock()
	if err != nil {
		return err
	}
	if !has {
		return c.send(message{Drop: name})
	}
	defer d.close()
	return c.sendDescriptor(name, d)
}

// forget is for the time without a standby.
func (s *store) forget() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.unsent)
}

func (s *store) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name := range s.held {
		s.held.drop(name)
	}
	clear(s.left)
}
