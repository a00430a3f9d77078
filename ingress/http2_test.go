package ingress

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"nodenet/test/harness/bubble"
)

// countsWrites is a listener that counts the writes to all its connections.
type countsWrites struct {
	net.Listener
	writes atomic.Int64
}

type countedConn struct {
	net.Conn
	writes *atomic.Int64
}

func (l *countsWrites) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return countedConn{conn, &l.writes}, err
}

func (c countedConn) Write(b []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(b)
}

// TestFewWrites: the headers and the body of a small response can share a write. net/http alone needs two.
func TestFewWrites(t *testing.T) {
	t.Run("GET", func(t *testing.T) { wantFewWrites(t, http.MethodGet, "") })
	t.Run("POST", func(t *testing.T) { wantFewWrites(t, http.MethodPost, "x") })
}

func wantFewWrites(t *testing.T, method, upload string) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // an idle core would send at once
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body) // the client notices errors
		fmt.Fprint(w, "ok")
	})
	s := New(Options{})
	s.table.Store(newTable(view(t, [][2]string{{"/", "web"}}, service("web", 80, at))))
	socket, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ln := &countsWrites{Listener: socket}
	defer s.serve(ln, false).Close()
	client := &http.Client{Transport: clientOfVersion(2)}

	const responses = 500
	for range responses {
		request, err := http.NewRequest(method, "http://"+socket.Addr().String(), strings.NewReader(upload))
		if err != nil {
			t.Fatal(err)
		}
		answer, err := client.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(answer.Body)
		answer.Body.Close()
		if string(body) != "ok" || err != nil {
			t.Fatalf("body %q: %v", body, err)
		}
	}
	// Usually it is one write for each. The race detector shuffles the goroutines, and leaves a small gain.
	if writes := ln.writes.Load(); writes >= 2*responses {
		t.Errorf("%d writes for %d responses", writes, responses)
	}
}

// TestEarlyResponseIsNotGathered: the headers of a refusal do not share a write with the reset that ends its upload.
func TestEarlyResponseIsNotGathered(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // an idle core would send at once
	bubble.Test(t, func(t *testing.T) {
		front := inMemory(t, func(http.ResponseWriter, *http.Request) {})
		for range 20 {
			conn := front.dial()
			go func() {
				_, _ = io.WriteString(conn, http2.ClientPreface) // the reader notices errors
				frames := http2.NewFramer(conn, nil)
				_ = frames.WriteSettings()
				var fields bytes.Buffer
				for _, f := range [][2]string{{":method", "POST"}, {":scheme", "http"}, {":authority", "x"}, {":path", "/?a b"}} {
					_ = hpack.NewEncoder(&fields).WriteField(hpack.HeaderField{Name: f[0], Value: f[1]})
				}
				_ = frames.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: fields.Bytes(), EndHeaders: true})
			}()
			var types []http2.FrameType
			for !slices.Contains(types, http2.FrameRSTStream) {
				types = typesOfNextWrite(t, conn)
			}
			conn.Close()
			if slices.Contains(types, http2.FrameHeaders) {
				t.Fatalf("one write has the frames %v", types)
			}
		}
	})
}

// typesOfNextWrite reads from a pipe, which keeps writes apart.
func typesOfNextWrite(t *testing.T, pipe net.Conn) (types []http2.FrameType) {
	written := make([]byte, 1<<16)
	n, err := pipe.Read(written)
	if err != nil {
		t.Fatal(err)
	}
	frames := http2.NewFramer(nil, bytes.NewReader(written[:n]))
	for frame, err := frames.ReadFrame(); err == nil; frame, err = frames.ReadFrame() {
		types = append(types, frame.Header().Type)
	}
	return types
}

// TestMessagesAreNotHeld: each message of a stream arrives without a later one, and without any timer. The client
// sends its next message only then.
func TestMessagesAreNotHeld(t *testing.T) {
	for _, contentType := range []string{"text/event-stream", "application/grpc"} {
		bubble.Test(t, func(t *testing.T) {
			front := inMemory(t, func(w http.ResponseWriter, r *http.Request) {
				control := http.NewResponseController(w)
				_ = control.EnableFullDuplex()
				w.Header().Set("Content-Type", contentType)
				_ = control.Flush()
				for lines := bufio.NewScanner(r.Body); lines.Scan(); {
					fmt.Fprintln(w, lines.Text())
					_ = control.Flush()
				}
			})
			client := clientOfVersion(2)
			client.DialContext = func(context.Context, string, string) (net.Conn, error) { return front.dial(), nil }
			body, upload := io.Pipe()
			defer upload.Close()
			go fmt.Fprintln(upload, "hello")
			answer, err := (&http.Client{Transport: client}).Post("http://x/", contentType, body)
			if err != nil {
				t.Fatal(err)
			}
			defer answer.Body.Close()
			var echoes atomic.Int64
			go func() {
				for lines := bufio.NewScanner(answer.Body); lines.Scan(); {
					echoes.Add(1)
				}
			}()
			for i, size := range []int{1, 100, 4 << 10, 16 << 10, 40 << 10, 1} {
				fmt.Fprintln(upload, strings.Repeat("x", size))
				synctest.Wait()
				if got, want := int(echoes.Load()), i+2; got != want {
					t.Fatalf("%s: %d of %d messages have arrived", contentType, got, want)
				}
			}
		})
	}
}

// slowReader is a client in HTTP/2 with TLS, in virtual time. It has had one response, and reads no more
// until the test does.
type slowReader struct {
	server *Server
	conn   *tls.Conn
	socket *endNoting
	ended  atomic.Bool // the port is closed, so the process could exit
}

// endNoting is a connection that notes whether a read has reached its end.
type endNoting struct {
	net.Conn
	ended bool
}

func (e *endNoting) Read(b []byte) (int, error) {
	n, err := e.Conn.Read(b)
	e.ended = errors.Is(err, io.EOF)
	return n, err
}

// atLoopback is a pipe with a local address, which the choice of a certificate needs.
type atLoopback struct{ net.Conn }

func (atLoopback) LocalAddr() net.Addr { return &net.TCPAddr{IP: net.IPv6loopback, Port: 443} }

// withSlowReader closes a port whose client has stopped reading just before the GOAWAY.
func withSlowReader(t *testing.T, play func(*testing.T, *slowReader)) {
	cert, _ := signedBy(t, nil, "x")
	bubble.Test(t, func(t *testing.T) {
		front := make(pipes)
		r := &slowReader{server: New(Options{Certificates: fixed{cert}})}
		port := listener{server: r.server.serve(front, true)}
		ours, theirs := net.Pipe()
		front <- atLoopback{theirs}
		r.socket = &endNoting{Conn: ours}
		defer r.socket.Close()
		r.conn = tls.Client(r.socket, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}})
		if err := r.conn.Handshake(); err != nil {
			t.Fatal(err)
		}
		go flood(r.conn, http.MethodHead, 1)
		_ = r.conn.SetReadDeadline(time.Now().Add(time.Second))
		_, _ = io.Copy(io.Discard, r.conn) // the response
		_ = r.conn.SetReadDeadline(time.Time{})

		close(front)
		go func() {
			port.end()
			r.ended.Store(true)
		}()
		play(t, r)
		time.Sleep(time.Hour) // all timers run out, and their goroutines end
	})
}

// wantGoodbye reads until the stream ends, and wants a GOAWAY and then the close_notify of TLS.
func (r *slowReader) wantGoodbye(t *testing.T) {
	t.Helper()
	rest, err := io.ReadAll(r.conn)
	if err != nil || r.socket.ended {
		t.Errorf("the connection ends without close_notify: %v", err)
	}
	frame, err := http2.NewFramer(nil, bytes.NewReader(rest)).ReadFrame()
	if _, ok := frame.(*http2.GoAwayFrame); !ok {
		t.Errorf("got frame %v and %v, want GOAWAY", frame, err)
	}
}

// TestShutdownWaitsForLastFrames: net/http closes a connection a second after it has written the GOAWAY. The port
// must wait until that frame was really sent.
func TestShutdownWaitsForLastFrames(t *testing.T) {
	withSlowReader(t, func(t *testing.T, r *slowReader) {
		time.Sleep(closeWait - time.Millisecond)
		if r.ended.Load() {
			t.Error("the port has not waited for the client")
		}
		r.wantGoodbye(t)
	})
}

// TestLastFramesOfStalledClient: a stalled client does not hold up its port, and gets the last frames when it resumes.
func TestLastFramesOfStalledClient(t *testing.T) {
	withSlowReader(t, func(t *testing.T, r *slowReader) {
		time.Sleep(night)
		if !r.ended.Load() {
			t.Error("the port still waits for the client")
		}
		r.wantGoodbye(t)
		synctest.Wait()
		if n := len(r.server.conns.slots); n > 0 {
			t.Errorf("%d slots are still taken", n)
		}
	})
}

// TestLastFramesGiveWay: a closed connection with unsent frames counts as stalled, and can be shed.
func TestLastFramesGiveWay(t *testing.T) {
	withSlowReader(t, func(t *testing.T, r *slowReader) {
		time.Sleep(stalledAfter)
		stalled := r.server.conns.stalled()
		if len(stalled) != 1 {
			t.Fatalf("%d connections are stalled, want 1", len(stalled))
		}
		r.server.conns.drop(stalled, "the test needs a slot")
		if !isClosed(r.socket) {
			t.Error("the connection is still open")
		}
	})
}

// TestPingsOfDeafClient: flow control does not limit the responses to PING. A client that does not read them loses its
// requests, and cannot make the server buffer them all.
func TestPingsOfDeafClient(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newCinema(t, func(*Server) {})
		conn := c.dial("192.0.2.1")
		defer conn.Close()
		_ = conn.SetReadDeadline(time.Now().Add(time.Second))
		go flood(conn, http.MethodHead, 1)
		_, _ = io.Copy(io.Discard, conn) // the response

		const pings = 100_000
		_ = conn.SetWriteDeadline(time.Now().Add(time.Minute))
		frames := http2.NewFramer(conn, nil)
		for range pings {
			if frames.WritePing(false, [8]byte{}) != nil {
				return
			}
		}
		t.Errorf("the server has read all %d pings", pings)
	})
}

// TestConcurrentDownloads: large responses that share a connection arrive whole, while both the windows and the socket
// block again and again.
func TestConcurrentDownloads(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		player := newCinema(t, func(*Server) {}).player("192.0.2.1", 2)
		var films sync.WaitGroup
		for range 4 {
			resume := play(t, player)
			films.Go(func() {
				if !resume() {
					t.Error("a film is cut")
				}
			})
		}
		films.Wait()
	})
}
