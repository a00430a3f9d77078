package fdstore

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Systemd is a Store with the service manager (FDSTORE in sd_notify(3)),
// which hands them to the next process that it starts for the unit
// (sd_listen_fds(3)).
//
//	open socket ──► FDSTORE=1, FDNAME=…, the descriptor ──► service manager
//	next process ◄── LISTEN_FDS, LISTEN_FDNAMES, descriptors from 3 on
//
// What it took stays in the store until it is dropped. The service manager
// takes as many as FileDescriptorStoreMax of the unit allows, and closes them
// when the unit is stopped, but not when it is restarted.
type Systemd struct {
	conn *net.UnixConn

	mu   sync.Mutex
	left map[string]*os.File // handed over, and not taken yet
}

// storeWait bounds how long a busy service manager holds the caller up.
const storeWait = 2 * time.Second

// OpenSystemd takes over the descriptors that the environment names. It removes
// them there, since they are not for children. It returns nil when no service
// manager started this process.
func OpenSystemd(log *slog.Logger) (*Systemd, error) {
	left := inherited(os.Getenv("LISTEN_PID"), os.Getenv("LISTEN_FDS"), os.Getenv("LISTEN_FDNAMES"))
	for _, v := range []string{"LISTEN_PID", "LISTEN_FDS", "LISTEN_FDNAMES"} {
		if err := os.Unsetenv(v); err != nil {
			return nil, fmt.Errorf("remove %s from the environment: %w", v, err)
		}
	}
	conn, err := Dial()
	if conn == nil {
		for _, f := range left {
			f.Close()
		}
		return nil, err
	}
	if len(left) > 0 {
		log.Info("sockets handed over by the service manager", "count", len(left))
	}
	return &Systemd{conn: conn, left: left}, nil
}

// inherited returns the descriptors that are meant for this process.
func inherited(pid, count, names string) map[string]*os.File {
	out := make(map[string]*os.File)
	if pid != strconv.Itoa(os.Getpid()) {
		return out
	}
	n, err := strconv.Atoi(count)
	if err != nil {
		return out
	}
	const first = 3 // SD_LISTEN_FDS_START
	list := strings.Split(names, ":")
	for i := range min(n, 1<<16) {
		unix.CloseOnExec(first + i)
		if i >= len(list) {
			continue
		}
		f := os.NewFile(uintptr(moveUp(first+i)), list[i])
		if out[list[i]] == nil {
			out[list[i]] = f
		} else {
			f.Close() // names are unique: an older one under the same name
		}
	}
	return out
}

// moveUp keeps the numbers from 512 to 1023 free for libraries that use select(2), as that of nftables does.
func moveUp(fd int) int {
	if fd < 512 || fd >= 1024 {
		return fd
	}
	high, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 1024)
	if err != nil {
		return fd // the socket is worth more than its number
	}
	unix.Close(fd)
	return high
}

// Dial connects to the service manager's socket; nil: there is none.
func Dial() (*net.UnixConn, error) {
	path := os.Getenv("NOTIFY_SOCKET")
	if path == "" {
		return nil, nil
	}
	if path[0] == '@' {
		path = "\x00" + path[1:] // abstract socket
	}
	c, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		return nil, fmt.Errorf("notify the service manager: %w", err)
	}
	return c, nil
}

// Take returns the descriptor that the previous process left under a name, once.
func (s *Systemd) Take(name string) *os.File {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.left[name]
	delete(s.left, name)
	return f
}

// Keep hands a descriptor to the service manager. FDPOLL=0: an error that waits
// in the socket, such as an ICMP message, must not end the keeping, nor must
// the end of a connection.
func (s *Systemd) Keep(name string, c syscall.RawConn) error {
	var serr error
	err := c.Control(func(fd uintptr) {
		serr = s.send("FDSTORE=1\nFDPOLL=0\nFDNAME="+name, unix.UnixRights(int(fd)))
	})
	if err = errors.Join(err, serr); err != nil {
		return fmt.Errorf("hand to the service manager: %w", err)
	}
	return nil
}

// Drop has the service manager close its descriptor.
func (s *Systemd) Drop(name string) error {
	if f := s.Take(name); f != nil {
		f.Close()
	}
	if err := s.send("FDSTOREREMOVE=1\nFDNAME="+name, nil); err != nil {
		return fmt.Errorf("drop socket %s: %w", name, err)
	}
	return nil
}

// Left lists what nothing has taken.
func (s *Systemd) Left() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.left))
}

// send sends one message with descriptors. net.UnixConn has nothing for that on
// a connected datagram socket.
func (s *Systemd) send(text string, rights []byte) error {
	if err := s.conn.SetWriteDeadline(time.Now().Add(storeWait)); err != nil {
		return err
	}
	raw, err := s.conn.SyscallConn()
	if err != nil {
		return err
	}
	var serr error
	err = raw.Write(func(fd uintptr) bool {
		serr = unix.Sendmsg(int(fd), []byte(text), rights, nil, unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL)
		return !errors.Is(serr, unix.EAGAIN)
	})
	return errors.Join(err, os.NewSyscallError("sendmsg", serr))
}

// Close leaves what is kept with the service manager.
func (s *Systemd) Close() {
	if s == nil {
		return
	}
	s.conn.Close()
	for _, f := range s.left {
		f.Close()
	}
}
