package ingress

import (
	"cmp"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"nodenet/ingress/http1"
)

// gatherer coalesces the writes to a client in HTTP/2. net/http flushes whenever it has no further frame, so it writes
// the headers and the body of each response separately. Each write costs a TLS record, a system call and a packet.
//
// Write only fills a buffer, and starts a goroutine that sends it. The scheduler first runs the goroutines that are
// ready already, and their frames join the buffer. Nothing waits for a timer or for more data, so streaming responses
// are not delayed. An idle connection has neither the buffer nor the goroutine.
//
// One goroutine may write at a time. The other methods are safe for concurrent use.
type gatherer struct {
	conn    net.Conn        // its write deadline applies when the buffer is sent
	closing *sync.WaitGroup // counts the connections that Close has left open for their last bytes
	closed  atomic.Bool     // reads must fail, although conn may still be open

	mu      sync.Mutex
	changed sync.Cond     // the buffer was sent, or err was set
	buffer  *http1.Buffer // nil: everything was sent
	filled  int           // bytes of buffer
	sending bool          // the buffer is being written to conn, and takes no more
	err     error         // of all further writes
	resumes time.Time     // see pause; zero: it gathers
}

func newGatherer(conn net.Conn, closing *sync.WaitGroup) *gatherer {
	g := &gatherer{conn: conn, closing: closing}
	g.changed.L = &g.mu
	return g
}

// Write implements io.Writer. It blocks while the buffer is full or being sent, so a slow client slows its backends.
// Its error may be that of an earlier write.
func (g *gatherer) Write(b []byte) (int, error) {
	if g.isPaused() {
		g.flush()
		return g.conn.Write(b)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	taken := 0
	for taken < len(b) && g.err == nil {
		if g.buffer == nil {
			g.buffer = http1.Buffers.Get().(*http1.Buffer)
			go g.send()
		}
		if g.sending || g.filled == len(g.buffer) {
			g.changed.Wait()
			continue
		}
		n := copy(g.buffer[g.filled:], b[taken:])
		g.filled += n
		taken += n
	}
	return taken, g.err
}

// pause gives each write a TLS record of its own for a moment. It is for a response before the end of its request, after
// which net/http resets the stream: libcurl 7.88 loses the status if that reset shares a record with the headers.
func (g *gatherer) pause() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.resumes = time.Now().Add(time.Second)
}

func (g *gatherer) isPaused() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.resumes.IsZero() && time.Now().After(g.resumes) {
		g.resumes = time.Time{}
	}
	return !g.resumes.IsZero() && g.err == nil
}

// send writes the buffer to the connection, and releases it. Calling runtime.Gosched first would gather a little more,
// but would queue the response behind every busy goroutine of the process.
func (g *gatherer) send() {
	g.mu.Lock()
	g.sending = true
	gathered := g.buffer[:g.filled]
	g.mu.Unlock()

	_, err := g.conn.Write(gathered)

	g.mu.Lock()
	http1.Buffers.Put(g.buffer)
	g.buffer = nil
	g.filled = 0
	g.sending = false
	g.err = cmp.Or(g.err, err)
	g.changed.Broadcast()
	g.mu.Unlock()

	if err != nil {
		_ = g.conn.Close() // net/http may never write again, but its read fails now
	}
}

// flush returns when everything was sent, or has failed.
func (g *gatherer) flush() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for g.buffer != nil {
		g.changed.Wait()
	}
}

// CloseWrite ends the stream to the client after what was written. Like a write, it waits for the client.
func (g *gatherer) CloseWrite() error {
	g.flush()
	return http1.CloseWrite(g.conn)
}

// Close ends reads and writes at once, and closes the connection when the buffer was sent. It does not wait for that.
//
// The buffer may hold the end of a paused download, so it has no deadline. Until then the connection keeps its slot,
// and counts as stalled like any other whose write blocks.
func (g *gatherer) Close() error {
	if g.closed.Swap(true) {
		return net.ErrClosed
	}
	g.mu.Lock()
	g.err = net.ErrClosed
	g.changed.Broadcast()
	unsent := g.buffer != nil
	g.mu.Unlock()
	if !unsent {
		return g.conn.Close()
	}
	_ = g.conn.SetReadDeadline(time.Now()) // interrupts a read; it fails only on a closed connection
	g.closing.Go(func() {
		g.flush()
		_ = g.conn.Close() // nobody is left to get the error
	})
	return nil
}
