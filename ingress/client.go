package ingress

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"nodenet/internal/access"
	"nodenet/internal/base/hoplimit"
	"nodenet/internal/base/uptime"

	"golang.org/x/sys/unix"

	"nodenet/ingress/http1"
)

// client is a connection that has a slot.
type client struct {
	net.Conn
	conns    *conns
	balancer bool
	site     netip.Prefix    // invalid for a balancer or trusted proxy
	number   uint64          // in the order of arrival
	lasts    context.Context // ends at Close, and cancels requests that wait for their backend
	end      context.CancelFunc
	waits    waits
	closed   atomic.Bool
	hops     atomic.Int32 // of its packets; 0: not read yet

	mu      sync.Mutex
	streams map[*http.Request]*stream
}

// stream is a request in HTTP/2.
type stream struct {
	waits waits
	size  int    // of its headers
	end   func() // frees its places
}

// masqueraded is access.IsMasqueraded for the client. A balancer names its own clients.
func (c *client) masqueraded() bool {
	if c.hops.Load() == 0 {
		c.hops.Store(int32(hoplimit.OfConn(c.Conn)))
	}
	return !c.balancer && access.IsMasqueraded(int(c.hops.Load()))
}

// Read implements net.Conn.
func (c *client) Read(b []byte) (int, error) {
	c.conns.await(c.lasts.Done())
	return c.Conn.Read(b)
}

// Write implements net.Conn.
func (c *client) Write(b []byte) (int, error) {
	c.waits.writing.begin()
	defer c.waits.writing.end()
	return c.Conn.Write(b)
}

// CloseWrite ends the stream to the client.
func (c *client) CloseWrite() error { return http1.CloseWrite(c.Conn) }

// Close implements net.Conn. The connection keeps its slot until the client has taken all that was written.
func (c *client) Close() error {
	if c.closed.Swap(true) {
		return net.ErrClosed
	}
	rest := c.keepUnsent()
	err := c.Conn.Close()
	c.end()
	if rest == nil {
		c.conns.release(c)
	} else {
		go c.deliver(rest)
	}
	return err
}

// abort closes the connection, and frees at once all that it has: the kernel's buffers, its slot and its places.
func (c *client) abort() {
	c.closed.Store(true)
	if tcp, ok := c.Conn.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // it may be closed already
	}
	c.Conn.Close()
	c.end()
	c.conns.release(c)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.streams {
		s.end()
	}
	clear(c.streams)
}

// keepUnsent returns a second descriptor of the socket if the client has not taken all data, or else nil. The last
// megabytes of a download fit into the socket, and Linux gives up a closed one after some minutes of a zero window.
func (c *client) keepUnsent() *os.File {
	tcp, ok := c.Conn.(*net.TCPConn)
	if !ok || !hasUnsent(tcp) || tcp.CloseWrite() != nil {
		return nil
	}
	rest, _ := tcp.File() // without it, the kernel sends for as long as it will
	return rest
}

// deliver keeps a socket open until it has sent everything, or until abort.
func (c *client) deliver(rest *os.File) {
	defer c.conns.release(c)
	defer rest.Close()
	for hasUnsent(rest) {
		if !c.conns.has(c) {
			onSocket(rest, func(fd int) error {
				return unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1})
			})
			return
		}
		c.waits.writing.began.CompareAndSwap(0, uptime.Stamp(time.Now())) // an interrupted Write may still end its wait
		if rest.SetReadDeadline(time.Now().Add(lookEvery)) != nil {
			return
		}
		_, err := io.Copy(io.Discard, rest) // unread data would turn the close into a reset
		if !errors.Is(err, os.ErrDeadlineExceeded) && hasUnsent(rest) {
			time.Sleep(lookEvery) // the client has closed only its direction
		}
	}
}

// hasUnsent reports whether a TCP socket is connected, and has data for which its peer has had no room.
func hasUnsent(socket syscall.Conn) bool {
	info, ok := socketState(socket)
	return ok && info.State != unix.BPF_TCP_CLOSE && info.Notsent_bytes > 0
}

// socketState returns the kernel's state of a TCP socket. False: the socket is closed.
func socketState(socket syscall.Conn) (info *unix.TCPInfo, ok bool) {
	ok = onSocket(socket, func(fd int) (err error) {
		info, err = unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		return err
	})
	return info, ok
}

// onSocket calls a function with the descriptor of a socket, and reports whether that succeeded.
func onSocket(socket syscall.Conn, do func(fd int) error) bool {
	raw, err := socket.SyscallConn()
	if err != nil {
		return false
	}
	closed := raw.Control(func(fd uintptr) { err = do(int(fd)) })
	return closed == nil && err == nil
}

func (c *client) addStream(r *http.Request, s *stream) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.streams == nil {
		c.streams = map[*http.Request]*stream{}
	}
	c.streams[r] = s
}

// endStream frees the places of a request, unless abort has.
func (c *client) endStream(r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.streams[r]; s != nil {
		delete(c.streams, r)
		s.end()
	}
}

// streamWaits returns the waits of a request in HTTP/2.
func (c *client) streamWaits(r *http.Request) *waits {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.streams[r]; s != nil {
		return &s.waits
	}
	return new(waits) // the connection was aborted
}

// stalled returns for how long the connection or one of its streams has stalled; 0: none has.
func (c *client) stalled(now time.Time) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	longest := c.waits.stalled(now)
	for _, s := range c.streams {
		longest = max(longest, s.waits.stalled(now))
	}
	return longest
}

// stalledPlaces returns about how many places of streams the connection's stalled requests have.
func (c *client) stalledPlaces(now time.Time) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	places := 0
	for _, s := range c.streams {
		if s.waits.stalled(now) > 0 {
			places += 1 + s.size/placeBytes
		}
	}
	if len(c.streams) == 1 { // a connection's first request is free
		return max(places-1, 0)
	}
	return places
}
