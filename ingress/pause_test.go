package ingress

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"nodenet/test/harness/bubble"
)

// filmBytes is more than any buffer or window on the way holds.
const filmBytes = 8 << 20

// cinema is a server in memory whose backend sends films. All sleeps of its tests are in virtual time.
type cinema struct {
	*Server
	front pipes
	ports atomic.Uint32
}

// fromPort is a connection of a client with an address and a port.
type fromPort struct {
	net.Conn
	addr netip.AddrPort
}

func (f fromPort) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(f.addr) }

func newCinema(t *testing.T, edit func(*Server)) *cinema {
	c, back := &cinema{Server: New(Options{}), front: make(pipes)}, make(pipes)
	backend := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if r.URL.Path == "/film" || r.Method == http.MethodGet {
			w.Header().Set("Content-Length", fmt.Sprint(filmBytes))
			_, _ = io.CopyN(w, zeros{}, filmBytes)
		}
		if r.Header.Get("Upgrade") != "" {
			socket, _, _ := http.NewResponseController(w).Hijack()
			defer socket.Close()
			_, _ = io.WriteString(socket, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
			_, _ = io.CopyN(socket, zeros{}, filmBytes)
		}
	})}
	go func() { _ = backend.Serve(back) }()
	web := service("web", 80, netip.MustParseAddrPort("10.0.0.1:80"))
	c.table.Store(newTable(view(t, [][2]string{{"/", "web"}}, web)))
	c.pool.Dial = func(context.Context, string, string) (net.Conn, error) { return back.dial(), nil }
	c.conns.congested = func() bool { return false }
	edit(c.Server)
	srv := c.serve(c.front, false)
	t.Cleanup(func() {
		close(c.front)
		close(back)
		srv.Close()
		backend.Close()
		c.conns.mu.Lock()
		upgraded := c.conns.ranked(0)
		c.conns.mu.Unlock()
		c.conns.drop(upgraded, "the test ends")
		time.Sleep(time.Hour) // all timers run out, and their goroutines end
	})
	return c
}

func (c *cinema) dial(addr string) net.Conn {
	a, b := net.Pipe()
	c.front <- fromPort{b, netip.AddrPortFrom(netip.MustParseAddr(addr), uint16(c.ports.Add(1)))}
	return a
}

// Requests with a body, because a GET needs real sockets.
const (
	askFilm   = "POST /film HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\nx"
	askSocket = "POST / HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nContent-Length: 1\r\n\r\nx"
	askHalf   = "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\nx"
)

// stall sends a request, and then neither reads nor writes.
func (c *cinema) stall(addr, request string) net.Conn {
	conn := c.dial(addr)
	_, _ = io.WriteString(conn, request)
	return conn
}

// player is a client whose requests in HTTP/2 share a connection.
func (c *cinema) player(addr string, version int) *http.Client {
	client := clientOfVersion(version)
	client.HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10}
	client.DialContext = func(context.Context, string, string) (net.Conn, error) { return c.dial(addr), nil }
	return &http.Client{Transport: client}
}

// play begins a film, and returns a function that resumes it and reports whether it was complete.
func play(t *testing.T, player *http.Client) (resume func() bool) {
	t.Helper()
	answer, err := player.Post("http://x/film", "", strings.NewReader("x"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { answer.Body.Close() })
	return func() bool {
		n, err := io.Copy(io.Discard, answer.Body)
		return n == filmBytes && err == nil
	}
}

func isClosed(c net.Conn) bool { return c.SetDeadline(time.Time{}) != nil }

// TestPausedDownload: it goes on after a night, whether the socket or only the stream is blocked.
func TestPausedDownload(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newCinema(t, func(*Server) {})
		asleep := c.player("192.0.2.1", 2)
		transport := asleep.Transport.(*http.Transport)
		transport.HTTP2 = nil
		transport.DialContext = func(context.Context, string, string) (net.Conn, error) {
			return &sleepy{Conn: c.dial("192.0.2.1")}, nil
		}
		films := map[string]func() bool{
			"HTTP/1.1":               play(t, c.player("192.0.2.1", 1)),
			"a stream in HTTP/2":     play(t, c.player("192.0.2.1", 2)),
			"a connection in HTTP/2": play(t, asleep),
		}
		socket := c.stall("192.0.2.1", askSocket)
		time.Sleep(night)
		for what, resume := range films {
			if !resume() {
				t.Errorf("%s: the film is cut", what)
			}
		}
		if n, _ := io.Copy(io.Discard, socket); n < filmBytes {
			t.Errorf("the WebSocket ends after %d bytes", n)
		}
	})
}

const night = 12 * time.Hour

// sleepy is a connection that stops reading for a night after its first megabyte.
type sleepy struct {
	net.Conn
	read int
}

func (s *sleepy) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	if s.read < 1<<20 && s.read+n >= 1<<20 {
		time.Sleep(night)
	}
	s.read += n
	return n, err
}

// TestStalledGiveWay: when the slots run out, stalled connections of any kind are closed, the longest pause first,
// although none of their clients has many.
func TestStalledGiveWay(t *testing.T) {
	for _, request := range []string{askFilm, askSocket, askHalf} {
		bubble.Test(t, func(t *testing.T) {
			const slots = 2 * few
			c := newCinema(t, func(s *Server) { s.conns.slots = make(chan struct{}, slots) })
			var crowd []net.Conn
			for i := range slots - 2 {
				crowd = append(crowd, c.stall(fmt.Sprintf("2001:db8:%d::1", i), request))
				time.Sleep(time.Second)
			}
			time.Sleep(time.Hour)
			if isClosed(crowd[0]) {
				t.Fatalf("%q is closed although there are slots", request)
			}
			resume := play(t, c.player("192.0.2.1", 1))
			time.Sleep(time.Minute)
			for i := range 10 {
				play(t, c.player(fmt.Sprint("198.51.100.", i), 1))
			}
			if !isClosed(crowd[0]) || isClosed(crowd[20]) || !resume() {
				t.Errorf("%q: want only the longest pauses closed", request)
			}
			if st, _ := c.Status(); !strings.Contains(st.Line().Detail, "ran out of file descriptors") {
				t.Errorf("status %+v", st)
			}
		})
	}
}

// TestWaitingClientDisplaces: a client that finds all slots taken gets one as soon as others count as stalled.
func TestWaitingClientDisplaces(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const slots = 2 * few
		c := newCinema(t, func(s *Server) { s.conns.slots = make(chan struct{}, slots) })
		for i := range slots {
			c.stall(fmt.Sprintf("2001:db8:%d::1", i), askFilm)
		}
		began := time.Now()
		play(t, c.player("192.0.2.1", 1))
		if waited := time.Since(began); waited < stalledAfter || waited > stalledAfter+searchEvery {
			t.Errorf("the client has waited for %s", waited)
		}
	})
}

// TestGreedyBeforePaused: a client with many connections loses them before another one loses a longer pause.
func TestGreedyBeforePaused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newCinema(t, func(s *Server) { s.conns.slots = make(chan struct{}, 2*few) })
		resume := play(t, c.player("192.0.2.1", 1))
		time.Sleep(time.Hour)
		for range 2*few - 2 {
			c.stall("192.0.2.2", askFilm)
		}
		time.Sleep(time.Minute)
		for i := range few {
			play(t, c.player(fmt.Sprint("198.51.100.", i), 1))
		}
		if !resume() {
			t.Error("the film is cut")
		}
	})
}

// TestStalledStreamsGiveWay: clients that have taken all places for streams lose them to a new one. A paused film with
// fewer streams goes on, although its pause is longer.
func TestStalledStreamsGiveWay(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newCinema(t, func(s *Server) { s.streams = newStreams(60) })
		paused := c.player("192.0.2.1", 2)
		first, second := play(t, paused), play(t, paused)
		time.Sleep(time.Hour)
		for i := range 5 {
			conn := c.dial(fmt.Sprint("198.51.100.", i))
			go func() { _, _ = io.Copy(io.Discard, conn) }()
			flood(conn, "GET", 40)
			synctest.Wait()
		}
		time.Sleep(time.Minute)
		browser := c.player("192.0.2.2", 2)
		for range 6 {
			play(t, browser)
		}
		if !first() || !second() {
			t.Error("the film is cut")
		}
	})
}

// TestSocketMemoryIsShort: stalled connections are closed until the kernel has memory again, and no others.
func TestSocketMemoryIsShort(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var most atomic.Int32
		most.Store(few)
		c := newCinema(t, func(s *Server) {
			s.conns.congested = func() bool { return len(s.conns.slots) > int(most.Load()) }
		})
		var crowd []net.Conn
		for i := range 40 {
			crowd = append(crowd, c.stall(fmt.Sprint("198.51.100.", i), askFilm))
			time.Sleep(time.Second)
		}
		time.Sleep(time.Minute)
		idle := c.dial("192.0.2.1")
		most.Store(30)
		time.Sleep(headerWait - time.Second)
		if !isClosed(crowd[10]) || isClosed(crowd[20]) || isClosed(idle) {
			t.Errorf("%d slots are taken, want only the longest pauses closed", len(c.conns.slots))
		}
	})
}

func TestSocketsCongested(t *testing.T) {
	for _, tc := range []struct {
		group, host int // bytes and pages
		want        bool
	}{{group: 250, host: 20}, {group: 251, host: 20, want: true}, {group: 0, host: 21, want: true}} {
		root := t.TempDir()
		if err := os.CopyFS(root, fstest.MapFS{
			"proc/self/cgroup":            {Data: []byte("0::/a\n")},
			"sys/fs/cgroup/a/memory.stat": {Data: fmt.Appendf(nil, "anon 900\nsock %d\nshmem 0\n", tc.group)},
			"proc/sys/net/ipv4/tcp_mem":   {Data: []byte("10\t20\t30\n")},
			"proc/net/sockstat": {Data: fmt.Appendf(nil,
				"sockets: used 9\nTCP: inuse 4 orphan 0 tw 0 alloc 5 mem %d\nUDP: inuse 1 mem 99\n", tc.host)},
		}); err != nil {
			t.Fatal(err)
		}
		if got := socketsCongested(root, 1000); got != tc.want {
			t.Errorf("%+v: %t", tc, got)
		}
	}
}

// TestUnsentEnd: a socket that has the end of a download stays open after the server is done with it, until the client
// has read that or its slot is needed.
func TestUnsentEnd(t *testing.T) {
	for _, needed := range []bool{false, true} {
		cs := New(Options{}).conns
		socket, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer socket.Close()
		player, err := net.Dial("tcp", socket.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer player.Close()
		conn, err := cs.limit(socket).Accept()
		if err != nil {
			t.Fatal(err)
		}
		c := conn.(*client)
		_ = c.SetWriteDeadline(time.Now().Add(300 * time.Millisecond))
		sent, _ := io.Copy(c, zeros{}) // fills the buffers on the way
		c.Close()
		_, _ = io.WriteString(player, "a window update") // a closed socket would respond with a reset
		if !cs.has(c) {
			t.Fatal("the socket is left to the kernel")
		}
		if needed {
			c.abort()
			for err == nil { // until the reset arrives
				_, err = player.Write([]byte{0})
				time.Sleep(10 * time.Millisecond)
			}
		} else if n, err := io.Copy(io.Discard, player); n != sent || err != nil {
			t.Errorf("%d of %d bytes arrived: %v", n, sent, err)
		}
		player.Close()
		for cs.has(c) {
			time.Sleep(time.Millisecond)
		}
	}
}

// deadlines is a listener whose connections note whether they have a deadline.
type deadlines struct {
	net.Listener
	read, write atomic.Bool
}

type noting struct {
	net.Conn
	to *deadlines
}

func (d *deadlines) Accept() (net.Conn, error) {
	c, err := d.Listener.Accept()
	return noting{c, d}, err
}

func (n noting) SetReadDeadline(t time.Time) error  { n.to.read.Store(!t.IsZero()); return nil }
func (n noting) SetWriteDeadline(t time.Time) error { n.to.write.Store(!t.IsZero()); return nil }
func (n noting) SetDeadline(t time.Time) error {
	_ = n.SetReadDeadline(t)
	return n.SetWriteDeadline(t)
}

// TestPassedHasNoDeadline: the limits for a request's headers do not apply to a connection that is passed through.
func TestPassedHasNoDeadline(t *testing.T) {
	backend := httptest.NewTLSServer(http.NotFoundHandler())
	defer backend.Close()
	v := view(t, [][2]string{{"example.com", "web"}},
		service("web", 443, netip.MustParseAddrPort(backend.Listener.Addr().String())))
	v.Ingress[0].PassThrough = true
	s := New(Options{})
	s.table.Store(newTable(v))
	socket, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ln := &deadlines{Listener: socket}
	srv := s.serve(ln, true)
	defer srv.Close()
	c, err := tls.Dial("tcp", socket.Addr().String(), &tls.Config{ServerName: "example.com", InsecureSkipVerify: true})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	srv.stopListening(t.Context()) // returns when net/http has given the connection up
	_, _ = io.WriteString(c, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
	if got := status(bufio.NewReader(c)); got != http.StatusNotFound || ln.read.Load() || ln.write.Load() {
		t.Errorf("status %d; deadline for reads: %t, for writes: %t", got, ln.read.Load(), ln.write.Load())
	}
}
