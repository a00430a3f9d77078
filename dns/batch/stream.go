package batch

import (
	"errors"
	"net"
	"os"
	"runtime"
	"sync"
	"time"
)

const (
	// streamQueue is how many bytes may be queued until a writer has to wait for the peer.
	streamQueue = 16 << 10
	// streamLinger is how long a write may delay Close.
	streamLinger = time.Second
)

// Stream is a TCP connection that gathers writes: Write queues its bytes, and a goroutine sends the queue once the
// other runnable goroutines have had their turn. No timer delays them. Below TLS it puts many records into one system
// call. It is safe for concurrent use.
//
// The error of a write is returned by the next Write or Flush. A peer that stops reading loses the connection.
type Stream struct {
	net.Conn

	sending sync.Mutex // held during a write to Conn
	spare   []byte     // the next queue; guarded by sending

	mu        sync.Mutex
	queue     []byte
	scheduled bool // a goroutine will flush the queue
	held      bool // the reader will
	timeout   time.Duration
	began     time.Time // of the last write to Conn
	err       error
}

// NewStream takes over a connection. timeout bounds each write to it, in place of write deadlines.
func NewStream(c net.Conn, timeout time.Duration) *Stream {
	return &Stream{Conn: c, timeout: timeout}
}

// Write implements net.Conn.
func (s *Stream) Write(b []byte) (int, error) {
	full, err := s.enqueue(b)
	if full {
		err = s.Flush()
	}
	if err != nil {
		return 0, err
	}
	return len(b), nil
}

func (s *Stream) enqueue(b []byte) (full bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		return false, s.err
	}
	s.queue = append(s.queue, b...)
	full = len(s.queue) >= streamQueue
	if !full && !s.held && !s.scheduled {
		s.scheduled = true
		go func() {
			runtime.Gosched()
			_ = s.Flush() // the next Write returns the error
		}()
	}
	return full, nil
}

// Hold leaves the queue to the next Read or Flush, which saves waking a goroutine. It is for the goroutine that reads,
// which must Flush before it waits for anything else.
func (s *Stream) Hold() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held = true
}

// Read implements net.Conn.
func (s *Stream) Read(b []byte) (int, error) {
	s.mu.Lock()
	held := s.held
	s.mu.Unlock()
	if held {
		if err := s.Flush(); err != nil {
			return 0, err
		}
	}
	return s.Conn.Read(b)
}

// Flush sends the queue, and waits until the kernel has taken it.
func (s *Stream) Flush() error {
	s.sending.Lock()
	defer s.sending.Unlock()
	out, err := s.take()
	if len(out) == 0 || err != nil {
		return err
	}
	if _, err = s.Conn.Write(out); err != nil {
		s.fail(err)
	}
	return err
}

// take empties the queue, and starts the timeout for its bytes. The caller holds sending.
func (s *Stream) take() ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.scheduled = false
	s.held = false
	if len(s.queue) == 0 || s.err != nil {
		return nil, s.err
	}
	out := s.queue
	s.queue = s.spare[:0]
	s.spare = out
	s.began = time.Now()
	_ = s.Conn.SetWriteDeadline(s.began.Add(s.timeout)) // the write reports a closed connection
	return out, nil
}

// fail refuses further writes. After a reset the connection stays open, so that the peer's last bytes can be read.
func (s *Stream) fail(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = err
	if errors.Is(err, os.ErrDeadlineExceeded) {
		s.Conn.Close()
	}
}

// Close sends the queue and closes the connection. The time for a write in progress counts from its start, so closing
// many stalled connections takes no longer than closing one.
func (s *Stream) Close() error {
	s.mu.Lock()
	s.timeout = min(s.timeout, streamLinger)
	_ = s.Conn.SetWriteDeadline(s.began.Add(s.timeout)) // Close reports a closed connection
	s.mu.Unlock()
	_ = s.Flush() // a peer that is gone is no failure of Close
	s.fail(net.ErrClosed)
	return s.Conn.Close()
}

// SetDeadline sets only the read deadline.
func (s *Stream) SetDeadline(t time.Time) error { return s.SetReadDeadline(t) }

// SetWriteDeadline does nothing. TLS sets a past deadline before it closes, which would drop the queue.
func (s *Stream) SetWriteDeadline(time.Time) error { return nil }

// StreamListener accepts connections as a Stream with that Timeout.
type StreamListener struct {
	net.Listener
	Timeout time.Duration
}

// Accept implements net.Listener.
func (l StreamListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return NewStream(c, l.Timeout), nil
}
