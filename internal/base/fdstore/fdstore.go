// Package fdstore leaves open sockets to the next process of the daemon, which
// goes on with the very same ones: what arrives while no process runs waits in
// their queues.
package fdstore

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Grace is how long a process has to take the sockets that were left to it.
const Grace = 10 * time.Second

// Store holds descriptors by their names while no process runs.
type Store interface {
	// Take returns what the process before this one left under a name, once;
	// the caller closes it. Nil: there is none. The store still has it.
	Take(name string) *os.File
	// Keep holds a descriptor under a name from now on.
	Keep(name string, c syscall.RawConn) error
	// Drop ends that. Without it a socket that was closed here stays open.
	Drop(name string) error
	// Left lists the names that nothing has taken yet.
	Left() []string
}

// Sockets are those of one component. A nil *Sockets keeps none, and has none
// from the process before. It is safe for concurrent use.
type Sockets struct {
	store  Store
	prefix string
	log    *slog.Logger

	mu      sync.Mutex
	since   time.Time // first use
	expired bool
}

// New returns the sockets in a store whose names begin with a prefix, such as
// dns-.
func New(s Store, prefix string, log *slog.Logger) *Sockets {
	return &Sockets{store: s, prefix: prefix, log: log}
}

// Name names the socket of an address. A service manager takes no colon
// (sd_pid_notify_with_fds(3)).
func Name(network string, at netip.AddrPort) string {
	return fmt.Sprintf("%s-%s-%d", network, strings.ReplaceAll(at.Addr().String(), ":", "_"), at.Port())
}

// Take returns the file that was left under a name; nil: there is none. The
// caller closes it.
func (s *Sockets) Take(name string) *os.File {
	if s == nil {
		return nil
	}
	s.start(time.Now())
	return s.store.Take(s.prefix + name)
}

// start notes the first use.
func (s *Sockets) start(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.since.IsZero() {
		s.since = now
	}
}

// Socket is a listener or a packet connection of package net.
type Socket interface {
	Close() error
	SyscallConn() (syscall.RawConn, error)
	File() (*os.File, error)
}

// Open returns the socket that was left under a name; nil: there is none that
// is bound to the address.
func (s *Sockets) Open(name, network string, at netip.AddrPort) Socket {
	f := s.Take(name)
	if f == nil {
		return nil
	}
	sock, err := Open(f, network, at)
	if err != nil {
		s.log.Warn("socket of the previous process is not used", "name", s.prefix+name, "err", err)
		s.Drop(name)
		return nil
	}
	return sock
}

// Addr is the address that a socket is bound to.
func Addr(s Socket) netip.AddrPort {
	var at netip.AddrPort
	switch s := s.(type) {
	case net.Listener:
		if a, ok := s.Addr().(*net.TCPAddr); ok {
			at = a.AddrPort()
		}
	case net.PacketConn:
		if a, ok := s.LocalAddr().(*net.UDPAddr); ok {
			at = a.AddrPort()
		}
	}
	return netip.AddrPortFrom(at.Addr().Unmap(), at.Port())
}

// Open makes the socket of a file, which it closes. The socket has to be bound
// to an address; port 0 there means any port.
func Open(f *os.File, network string, at netip.AddrPort) (Socket, error) {
	defer f.Close()
	var s Socket
	if network == "udp" {
		c, err := net.FilePacketConn(f)
		if err != nil {
			return nil, err
		}
		s = c.(Socket)
	} else {
		l, err := net.FileListener(f)
		if err != nil {
			return nil, err
		}
		s = l.(Socket)
	}
	if got := Addr(s); got.Addr() != at.Addr() || at.Port() != 0 && got.Port() != at.Port() {
		s.Close()
		return nil, fmt.Errorf("it is bound to %v", got)
	}
	return s, nil
}

// Keep leaves a socket or file to the next process.
func (s *Sockets) Keep(name string, c any) error {
	if s == nil {
		return nil
	}
	sc, ok := c.(syscall.Conn)
	if !ok {
		return errors.New("not a socket of the kernel")
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return err
	}
	return s.store.Keep(s.prefix+name, raw)
}

// Drop ends that. A name that is not kept does no harm.
func (s *Sockets) Drop(name string) {
	if s == nil {
		return
	}
	if err := s.store.Drop(s.prefix + name); err != nil {
		s.log.Warn("socket stays with the service manager", "name", s.prefix+name, "err", err)
	}
}

// Expire drops what nothing has taken, once and not before Grace after the first
// call of Take, Open or Expire. It reports whether it did, and after what time to call it again; 0: never.
func (s *Sockets) Expire(now time.Time) (dropped bool, again time.Duration) {
	if s == nil {
		return false, 0
	}
	s.start(now)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.expired {
		return false, 0
	}
	if again = s.since.Add(Grace).Sub(now); again > 0 {
		return false, again
	}
	s.expired = true
	for _, name := range s.store.Left() {
		if name, ours := strings.CutPrefix(name, s.prefix); ours {
			s.Drop(name)
		}
	}
	return true, 0
}
