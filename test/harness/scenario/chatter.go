package scenario

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// EchoOn serves a listener until it is closed. Each connection gets a line with the name, and then its own bytes.
func EchoOn(l net.Listener, name string) {
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		go func() {
			_, _ = fmt.Fprintln(c, name) // the client notices errors
			// Without splice, which would keep pipes open after the test.
			_, _ = io.Copy(struct{ io.Writer }{c}, struct{ io.Reader }{c})
			_ = c.Close()
		}()
	}
}

// Listen opens a TCP port in the workload until the test ends. Its connections send no keepalives.
func (w *Workload) Listen(port int) (l net.Listener) {
	w.s.t.Helper()
	err := w.Do(func() (err error) {
		l, err = (&net.ListenConfig{KeepAlive: -1}).Listen(w.s.t.Context(), "tcp", fmt.Sprint(":", port))
		return err
	})
	if err != nil {
		w.s.t.Fatal(err)
	}
	w.s.t.Cleanup(func() { _ = l.Close() })
	return l
}

// Echo runs EchoOn in the workload.
func (w *Workload) Echo(port int) {
	w.s.t.Helper()
	go EchoOn(w.Listen(port), w.Name)
}

// ErrDamaged is the error of a Chatter whose message has come back changed.
var ErrDamaged = errors.New("the echo differs from the message")

// Chatter is a connection to EchoOn that is busy enough for the flow cache. It sends random messages, one at a time,
// until the first error. It is safe for concurrent use.
type Chatter struct {
	Server string // the name that it was greeted with
	Port   int    // the client's

	conn   *net.TCPConn
	size   atomic.Int64
	trips  atomic.Int64
	err    atomic.Pointer[error]
	paused atomic.Bool
	turn   sync.Mutex // held during a round trip
	done   chan struct{}
}

// Chat connects from the calling thread's network namespace. Port 0 is any; pause is the time between messages.
func Chat(port int, to string, limit, pause time.Duration) (*Chatter, error) {
	dialer := net.Dialer{Timeout: limit, KeepAlive: -1, LocalAddr: &net.TCPAddr{Port: port}, Control: sharePort}
	conn, err := dialer.Dial("tcp", to)
	if err != nil {
		return nil, err
	}
	c := &Chatter{conn: conn.(*net.TCPConn), Port: conn.LocalAddr().(*net.TCPAddr).Port, done: make(chan struct{})}
	_ = conn.SetReadDeadline(time.Now().Add(limit)) // the connection is open
	name, err := bufio.NewReader(conn).ReadString('\n')
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	_ = conn.SetReadDeadline(time.Time{})
	c.Server = strings.TrimSpace(name)
	c.size.Store(64)
	go c.run(pause)
	return c, nil
}

// sharePort lets connections to different destinations have one source port.
func sharePort(_, _ string, raw syscall.RawConn) (err error) {
	set := func(fd uintptr) { err = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1) }
	if err := raw.Control(set); err != nil {
		return err
	}
	return err
}

// Chat starts a Chatter in the workload, as soon as it can connect. The test's end resets it.
func (w *Workload) Chat(port int, to string) (c *Chatter) {
	w.s.t.Helper()
	w.s.Eventually(w.Name+" connects to "+to, patience, func() error {
		return w.Do(func() (err error) {
			c, err = Chat(port, to, slowed(2*time.Second), time.Millisecond)
			return err
		})
	})
	w.s.t.Cleanup(c.Reset)
	return c
}

func (c *Chatter) run(pause time.Duration) {
	defer close(c.done)
	for ; c.Err() == nil; time.Sleep(pause) {
		c.turn.Lock()
		if !c.paused.Load() {
			c.fail(c.roundTrip())
		}
		c.turn.Unlock()
	}
}

func (c *Chatter) fail(err error) {
	if err != nil {
		c.err.CompareAndSwap(nil, &err)
	}
}

func (c *Chatter) roundTrip() error {
	message := make([]byte, c.size.Load())
	echo := make([]byte, len(message))
	_, _ = rand.Read(message) // it never fails
	if _, err := c.conn.Write(message); err != nil {
		return err
	}
	if _, err := io.ReadFull(c.conn, echo); err != nil {
		return err
	}
	if !bytes.Equal(echo, message) {
		return ErrDamaged
	}
	c.trips.Add(1)
	return nil
}

// Trips returns the number of messages that have come back.
func (c *Chatter) Trips() int { return int(c.trips.Load()) }

// Err returns what has ended the connection, or nil.
func (c *Chatter) Err() error {
	if err := c.err.Load(); err != nil {
		return *err
	}
	return nil
}

// SetSize sets the bytes of later messages.
func (c *Chatter) SetSize(n int) { c.size.Store(int64(n)) }

// Pause returns when the connection is idle, with the connection itself.
func (c *Chatter) Pause() *net.TCPConn {
	c.paused.Store(true)
	c.turn.Lock()
	defer c.turn.Unlock()
	return c.conn
}

// Resume ends a pause.
func (c *Chatter) Resume() { c.paused.Store(false) }

// Reset ends the connection with a reset, so that its port is free at once.
func (c *Chatter) Reset() {
	c.fail(net.ErrClosed)
	_ = c.conn.SetLinger(0) // it may be closed already
	_ = c.conn.Close()
	<-c.done
}
