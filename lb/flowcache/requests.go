package flowcache

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/ringbuf"
	"golang.org/x/sys/unix"
)

// requests reads the ring in which the programs ask for grants. It waits in Go's poller. The ring's own reader waits in
// a system call, which the runtime would watch at a cost above that of the work.
type requests struct {
	ready   *os.File
	reading sync.Mutex // the reader does not guard AvailableBytes against Close
	ring    *ringbuf.Reader
}

func openRequests(m *ebpf.Map) (*requests, error) {
	fd, err := unix.FcntlInt(uintptr(m.FD()), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("copy the descriptor of requests: %w", err)
	}
	err = unix.SetNonblock(fd, true)
	r := &requests{ready: os.NewFile(uintptr(fd), "requests")}
	if err == nil {
		r.ring, err = ringbuf.NewReader(m)
	}
	if err != nil {
		_ = r.ready.Close()
		return nil, fmt.Errorf("open the ring of requests: %w", err)
	}
	r.ring.SetDeadline(time.Now()) // it never waits
	return r, nil
}

// close ends serve.
func (r *requests) close() {
	_ = r.ready.Close()
	r.reading.Lock()
	defer r.reading.Unlock()
	_ = r.ring.Close()
}

// serve calls answer for each request until a time. It fails after close.
func (r *requests) serve(until time.Time, answer func(flow)) error {
	conn, err := r.ready.SyscallConn()
	if err != nil {
		return err
	}
	if err := r.ready.SetReadDeadline(until); err != nil {
		return err
	}
	for {
		var key []byte
		err := conn.Read(func(uintptr) bool {
			r.reading.Lock()
			defer r.reading.Unlock()
			if r.ring.AvailableBytes() == 0 {
				return false
			}
			request, _ := r.ring.Read() // after an error, the loop tries again
			key = request.RawSample
			return true
		})
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return nil
		}
		if err != nil {
			return err
		}
		for _, of := range tcpKinds {
			if len(key) == int(of.keyBytes()) {
				answer(flow{of, string(key)})
			}
		}
	}
}
