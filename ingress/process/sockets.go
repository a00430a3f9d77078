package process

import (
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// sockets are listening ones, by port. They are bare descriptors, because Go's poller would wake a process for
// each connection to a socket that it only holds.
type sockets map[uint16]int

func duplicate(fd int) (int, error) { return unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0) }

// add takes a listener's socket, and closes the listener.
func (s sockets) add(port uint16, ln net.Listener) error {
	defer ln.Close()
	raw, err := ln.(syscall.Conn).SyscallConn()
	if err != nil {
		return err
	}
	var fd int
	var failed error
	err = raw.Control(func(its uintptr) { fd, failed = duplicate(int(its)) })
	if err = errors.Join(err, failed); err == nil {
		s[port] = fd
	}
	return err
}

// listener returns a new listener on the socket of a port.
func (s sockets) listener(port uint16) (net.Listener, error) {
	fd, ok := s[port]
	if !ok {
		return nil, errors.New("the daemon has not opened it")
	}
	fd, err := duplicate(fd)
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fd), "listener")
	defer f.Close()
	ln, err := net.FileListener(f)
	if err != nil {
		return nil, err
	}
	if at, ok := ln.Addr().(*net.TCPAddr); !ok || at.Port != int(port) {
		ln.Close()
		return nil, fmt.Errorf("its socket is bound to %s", ln.Addr())
	}
	return ln, nil
}

// clone returns other descriptors of the same sockets.
func (s sockets) clone() (sockets, error) {
	out := sockets{}
	for port, fd := range s {
		fd, err := duplicate(fd)
		if err != nil {
			out.close()
			return nil, err
		}
		out[port] = fd
	}
	return out, nil
}

func (s sockets) drop(port uint16) {
	if fd, ok := s[port]; ok {
		unix.Close(fd)
		delete(s, port)
	}
}

func (s sockets) close() {
	for port := range s {
		s.drop(port)
	}
}

// yielding is a listener that can leave its socket to another process while its connections go on.
type yielding struct {
	net.Listener
	closed chan struct{}
	close  func()
}

func newYielding(ln net.Listener) *yielding {
	l := &yielding{Listener: ln, closed: make(chan struct{})}
	l.close = sync.OnceFunc(func() { close(l.closed) })
	return l
}

// yield takes no more connections.
func (l *yielding) yield() { l.Listener.Close() }

// Accept implements net.Listener. After yield it waits for Close.
func (l *yielding) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if errors.Is(err, net.ErrClosed) {
		<-l.closed
	}
	return conn, err
}

// Close implements net.Listener.
func (l *yielding) Close() error {
	l.yield()
	l.close()
	return nil
}
