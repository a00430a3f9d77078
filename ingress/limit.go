package ingress

import (
	"net"
	"sync"

	"golang.org/x/sys/unix"

	"nodenet/ingress/http1"
)

// connLimit is how many connections all ports take at once; others wait. Each may need a second
// file for its backend. A tenth of the process's files is for streams, and a tenth for its other parts.
func connLimit() int {
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err != nil {
		return 400 // of the 1024 files that a process has at least
	}
	return int(min(files.Cur, 1<<20) * 2 / 5)
}

// limited is a listener that shares its limit with others.
type limited struct {
	net.Listener
	slots chan struct{} // one for each connection
	done  chan struct{}
	close func() error
}

func limit(ln net.Listener, slots chan struct{}) net.Listener {
	l := &limited{Listener: ln, slots: slots, done: make(chan struct{})}
	l.close = sync.OnceValue(func() error { close(l.done); return ln.Close() })
	return l
}

// Accept implements net.Listener.
func (l *limited) Accept() (net.Conn, error) {
	select {
	case l.slots <- struct{}{}:
	case <-l.done:
		return nil, net.ErrClosed
	}
	c, err := l.Listener.Accept()
	if err != nil {
		<-l.slots
		return nil, err
	}
	return &client{http1.NewSocket(c), sync.OnceFunc(func() { <-l.slots })}, nil
}

// Close implements net.Listener.
func (l *limited) Close() error { return l.close() }

// client is a connection that has a slot.
type client struct {
	*http1.Socket
	free func()
}

// Close implements net.Conn.
func (c *client) Close() error {
	defer c.free()
	return c.Socket.Close()
}
