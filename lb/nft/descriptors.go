package nft

import (
	"errors"
	"sync"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// google/nftables waits with select(2), and panics if its socket has a descriptor of 1024 or more (google/nftables#352).
// A daemon with many networks or clients has that many files. So it holds some low numbers, and frees one when needed.
const (
	selectLimit = 1024
	spareCount  = 64
)

const bufferLimit = 1 << 29

var spares struct {
	sync.Mutex
	fds []int
}

// dial returns a connection whose descriptor is below selectLimit, and that descriptor.
func dial() (c *nftables.Conn, fd int, err error) {
	spares.Lock()
	defer spares.Unlock()
	defer refillSpares()
	for {
		c, err = nftables.New(nftables.AsLasting(), nftables.WithSockOptions(func(conn *netlink.Conn) error {
			raw, err := conn.SyscallConn()
			if err != nil {
				return err
			}
			// With an option, the library no longer raises these limits for a large transaction. They allocate nothing.
			return errors.Join(raw.Control(func(n uintptr) { fd = int(n) }),
				conn.SetWriteBuffer(bufferLimit), conn.SetReadBuffer(bufferLimit))
		}))
		if err != nil || fd < selectLimit {
			return c, fd, err
		}
		if err := c.CloseLasting(); err != nil || len(spares.fds) == 0 {
			return nil, 0, errors.Join(err, errors.New("no file descriptor below 1024 is free: restart the daemon"))
		}
		spare := spares.fds[0]
		spares.fds = spares.fds[1:]
		if err := unix.Close(spare); err != nil {
			return nil, 0, err
		}
	}
}

// hangUp closes a connection of dial, and holds its number again. The last close of the socket may take milliseconds,
// in which another file would get the number, so a copy is closed last.
func hangUp(c *nftables.Conn, fd int) error {
	if last, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0); err == nil {
		defer unix.Close(last)
	}
	spares.Lock()
	defer spares.Unlock()
	defer refillSpares()
	return c.CloseLasting()
}

func refillSpares() {
	for len(spares.fds) < spareCount {
		fd, err := unix.Open("/", unix.O_PATH|unix.O_CLOEXEC, 0)
		if err != nil {
			return // dial reports it when the spares run out
		}
		if fd >= selectLimit {
			unix.Close(fd)
			return
		}
		spares.fds = append(spares.fds, fd)
	}
}
