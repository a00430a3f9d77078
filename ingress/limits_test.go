package ingress

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"nodenet/test/harness/bubble"
)

// pipes is a listener in memory, so that a test has its own time.
type pipes chan net.Conn

func (p pipes) Accept() (net.Conn, error) {
	if c, ok := <-p; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}
func (p pipes) Close() error   { return nil }
func (p pipes) Addr() net.Addr { return &net.TCPAddr{} }

func (p pipes) dial() net.Conn {
	a, b := net.Pipe()
	p <- b
	return a
}

// TestIdleConnections: a client that sends its request slowly, or none, loses its connection.
func TestIdleConnections(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := New(Options{})
		ln := make(pipes)
		srv := s.serve(ln, false)
		defer srv.Close()
		defer close(ln)
		for _, tc := range []struct {
			what, first, then string // then is sent each second
			limit             time.Duration
		}{
			{"silent", "", "", headerWait},
			{"slow", "GET / HTTP/1.1\r\nHost: x\r\n", "A: b\r\n", headerWait},
			{"without its body", "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n", "", unwantedWait},
			{"refused by net/http", "POST / HTTP/1.1\r\nHost: x\r\nExpect: x\r\nContent-Length: 9\r\n\r\n", "", headerWait},
			{"about the server", "OPTIONS * HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n", "", unwantedWait},
			{"half a preface", "PRI * HTTP/2.0\r\n\r\nGET / HTTP/1.1\r\n", "", 0},
			{"idle", "GET / HTTP/1.1\r\nHost: x\r\n\r\n", "", idleWait},
		} {
			began := time.Now()
			c := ln.dial()
			go func() {
				io.WriteString(c, tc.first)
				for tc.then != "" {
					if _, err := io.WriteString(c, tc.then); err != nil {
						return
					}
					time.Sleep(time.Second)
				}
			}()
			io.Copy(io.Discard, c) // until the server closes
			if took := time.Since(began); took < tc.limit || took > tc.limit+5*time.Second {
				t.Errorf("%s: the connection ended after %s, want %s", tc.what, took, tc.limit)
			}
			c.Close()
		}
	})
}

// TestFull: a port with as many connections as it takes lets others wait, and refuses none.
func TestFull(t *testing.T) {
	s := New(Options{})
	s.conns.slots = make(chan struct{}, 2)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv := s.serve(ln, false)
	t.Cleanup(func() { srv.Close() })
	ask := func() (net.Conn, chan error) {
		c, err := net.Dial("tcp", ln.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		answered := make(chan error, 1)
		go func() {
			fmt.Fprint(c, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
			_, err := http.ReadResponse(bufio.NewReader(c), nil)
			answered <- err
		}()
		return c, answered
	}
	var open []net.Conn
	for range cap(s.conns.slots) {
		c, answered := ask()
		if err := <-answered; err != nil {
			t.Fatal(err)
		}
		open = append(open, c)
	}
	last, answered := ask()
	defer last.Close()
	select {
	case err := <-answered:
		t.Errorf("one more than the limit was answered: %v", err)
	case <-time.After(50 * time.Millisecond):
	}
	for _, c := range open {
		c.Close()
	}
	if err := <-answered; err != nil {
		t.Errorf("after others have ended: %v", err)
	}
}

// TestOddRequests: a request that two servers could understand differently is refused, or
// reaches the backend in one meaning alone. Headers have a limit.
func TestOddRequests(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	seen := make(chan string, 1)
	go func() { // not an HTTP server: what arrives is not to be interpreted
		for {
			c, err := ln.Accept()
			if errors.Is(err, net.ErrClosed) {
				return
			}
			header := ""
			for r := bufio.NewReader(c); !strings.HasSuffix(header, "\r\n\r\n"); {
				line, err := r.ReadString('\n')
				if header += line; err != nil {
					break
				}
			}
			seen <- header
			io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
			c.Close()
		}
	}()
	s := New(Options{})
	s.table.Store(newTable(view(t, [][2]string{{"/", "web"}}, service("web", 80, netip.MustParseAddrPort(ln.Addr().String())))))
	front, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv := s.serve(front, false)
	t.Cleanup(func() { srv.Close() })
	for what, tc := range map[string]struct {
		header string
		want   int
	}{
		"plain":                    {"Content-Length: 5", 200},
		"length and chunks":        {"Content-Length: 5\r\nTransfer-Encoding: chunked", 200},
		"two lengths":              {"Content-Length: 5\r\nContent-Length: 6", 400},
		"signed length":            {"Content-Length: +5", 400},
		"unknown encoding":         {"Transfer-Encoding: xchunked", 501},
		"two encodings":            {"Transfer-Encoding: chunked\r\nTransfer-Encoding: identity", 501},
		"blank before a colon":     {"Transfer-Encoding : chunked", 400},
		"line break in a header":   {"X: a\rTransfer-Encoding: chunked", 400},
		"two hosts":                {"Host: y", 400},
		"more headers than it has": {"X: " + strings.Repeat("x", 2*headerBytes), 431},
	} {
		c, err := net.Dial("tcp", front.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		go fmt.Fprintf(c, "POST / HTTP/1.1\r\nHost: x\r\n%s\r\n\r\n0\r\n\r\n", tc.header)
		answer, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		if answer.StatusCode != tc.want {
			t.Errorf("%s: status %d, want %d", what, answer.StatusCode, tc.want)
		}
		if answer.StatusCode == http.StatusOK {
			if h := <-seen; strings.Contains(h, "Content-Length") == strings.Contains(h, "Transfer-Encoding") {
				t.Errorf("%s: the backend got\n%s", what, h)
			}
		}
		c.Close()
	}
}

// TestDoubtfulEnds: what follows a request whose end is in doubt is not taken for another request.
func TestDoubtfulEnds(t *testing.T) {
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) { io.Copy(io.Discard, r.Body) })
	_, srv := front(t, view(t, [][2]string{{"/", "web"}}, service("web", 80, at)))
	for request, want := range map[string]int{
		"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 32\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n": 200,
		"POST / HTTP/1.0\r\nHost: x\r\nConnection: keep-alive\r\nTransfer-Encoding: chunked\r\n\r\n":      200,
		"POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n":                          400,
	} {
		r := send(t, srv, request+"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
		if first, second := status(r), status(r); first != want || second != 0 {
			t.Errorf("%q: answers %d and %d, want %d alone", request, first, second, want)
		}
	}
}

// dialAlone connects to a port in memory that has no routes.
func dialAlone(t *testing.T, secure bool) net.Conn {
	ln := make(pipes)
	srv := New(Options{}).serve(ln, secure)
	c := ln.dial()
	t.Cleanup(func() { c.Close(); close(ln); srv.Close() })
	return c
}

// inMemory serves a port in memory, whose one route leads to a handler. It is for tests in virtual time.
func inMemory(t *testing.T, handler http.HandlerFunc) pipes {
	front, back := make(pipes), make(pipes)
	backend := &http.Server{Handler: handler, Protocols: new(http.Protocols)}
	backend.Protocols.SetHTTP1(true)
	backend.Protocols.SetUnencryptedHTTP2(true)
	go backend.Serve(back)
	s := New(Options{})
	web := service("web", 80, netip.MustParseAddrPort("10.0.0.1:80"))
	s.table.Store(newTable(view(t, [][2]string{{"/", "web"}}, web)))
	s.pool.Dial = func(context.Context, string, string) (net.Conn, error) { return back.dial(), nil }
	s.grpc.DialContext = s.pool.Dial
	srv := s.serve(front, false)
	t.Cleanup(func() {
		close(front)
		close(back)
		srv.Close()
		backend.Close()
		time.Sleep(time.Hour) // all timers run out, and their goroutines end
	})
	return front
}
