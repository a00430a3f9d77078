package control

import (
	"net"
	"sync"

	"golang.org/x/sys/unix"
)

// maxPerUser is how many connections one user may have to the read-only socket.
// Commands use one. Each costs the daemon a file descriptor, which tunnels, DNS
// and peers need too.
const maxPerUser = 64

// perUser closes new connections of users who have maxPerUser already, so that
// nobody can keep others from the socket, or take the daemon's descriptors.
type perUser struct {
	net.Listener

	mu   sync.Mutex
	open map[uint32]int // by user ID
}

// counted is a connection that counts until it is closed.
type counted struct {
	*net.UnixConn
	closed func()
}

func (c *counted) Close() error {
	c.closed()
	return c.UnixConn.Close()
}

func (l *perUser) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		uc := c.(*net.UnixConn)
		if cred := credentials(uc); cred != nil && l.add(cred.Uid, 1) {
			return &counted{uc, sync.OnceFunc(func() { l.add(cred.Uid, -1) })}, nil
		}
		c.Close()
	}
}

// add counts connections of a user, unless they become too many.
func (l *perUser) add(uid uint32, n int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.open[uid] + n
	switch {
	case now > maxPerUser:
		return false
	case now == 0:
		delete(l.open, uid)
	default:
		l.open[uid] = now
	}
	return true
}

// credentials are those of the process that connected; nil: unknown.
func credentials(c *net.UnixConn) (cred *unix.Ucred) {
	raw, err := c.SyscallConn()
	if err != nil {
		return nil
	}
	_ = raw.Control(func(fd uintptr) { cred, _ = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) })
	return cred
}
