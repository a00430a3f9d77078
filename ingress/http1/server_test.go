package http1

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
)

const (
	idle  = 2 * time.Minute
	stall = time.Minute
)

// newServer answers with who has served the request, and what it was. Some paths do more. All sleeps are in virtual time.
func newServer(errors io.Writer) *Server {
	handler := func(who string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			switch r.URL.Path {
			case "/slow":
				time.Sleep(10 * idle)
			case "/endless":
				for err := error(nil); err == nil; _, err = w.Write(make([]byte, 1<<10)) {
				}
			case "/quick":
				time.Sleep(lookAfter / 2)
			case "/upgrade":
				Hijack(w, r)
				return
			case "/wait":
				<-r.Context().Done()
			case "/short":
				w.Header().Set("Content-Length", "99")
			case "/panic":
				panic("a fault")
			}
			body, _ := io.ReadAll(r.Body)
			fmt.Fprintf(w, "%s %s%s", who, r.URL.Path, body)
			if r.TLS != nil {
				fmt.Fprint(w, " for ", r.TLS.ServerName)
			}
			if r.URL.Path != "/wait" && r.Context().Err() != nil {
				fmt.Fprint(w, " canceled")
			}
		}
	}
	return NewServer(&http.Server{Handler: handler("net/http"), IdleTimeout: idle, ReadHeaderTimeout: time.Second,
		ErrorLog: log.New(errors, "", 0)}, func() http.Handler { return handler("http1") }, stall)
}

// client is a connection in memory.
type client struct {
	net.Conn
	r *bufio.Reader
}

func dial(s *Server) *client {
	c, server := net.Pipe()
	s.Serve(Port{Listener: &single{next: server}})
	return &client{c, bufio.NewReader(c)}
}

func getOf(path string) string { return "GET " + path + " HTTP/1.1\r\nHost: x\r\n\r\n" }

// ask sends a text and returns the next answer.
func (c *client) ask(text string) string {
	go io.WriteString(c, text)
	return c.answer()
}

// answer returns the next body, and how the connection goes on.
func (c *client) answer() string {
	a, err := http.ReadResponse(c.r, nil)
	if err != nil {
		return "closed"
	}
	b, err := io.ReadAll(a.Body)
	switch {
	case err != nil:
		return "cut off"
	case a.Close:
		return string(b) + ", last"
	}
	return string(b)
}

// TestMoves: a connection moves back and forth, and each request is answered once and in order, however the bytes arrive.
func TestMoves(t *testing.T) {
	other := httptest.NewTLSServer(nil)
	other.Close()
	var texts, want []string
	for range 3 {
		hidden := getOf("/hidden")
		texts = append(texts, getOf("/a"), getOf("/b"), fmt.Sprintf("GET /c HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s", len(hidden), hidden))
		want = append(want, "http1 /a", "http1 /b", "net/http /c"+hidden)
		for range stayFor - 1 {
			texts, want = append(texts, getOf("/d")), append(want, "net/http /d")
		}
	}
	all := strings.Join(texts, "")
	for _, suffix := range []string{"", " for example.com"} {
		for _, size := range []int{len(all), 100, 7, 1} {
			synctest.Test(t, func(t *testing.T) {
				s := newServer(t.Output())
				defer s.Close()
				conn, server := net.Pipe()
				defer conn.Close()
				if suffix != "" {
					conn = tls.Client(conn, &tls.Config{ServerName: "example.com", InsecureSkipVerify: true})
					server = tls.Server(server, &tls.Config{Certificates: other.TLS.Certificates, SessionTicketsDisabled: true})
				}
				s.Serve(Port{Listener: &single{next: server}})
				go func() {
					for rest := all; rest != ""; rest = rest[min(size, len(rest)):] {
						io.WriteString(conn, rest[:min(size, len(rest))])
					}
				}()
				c := &client{conn, bufio.NewReader(conn)}
				for i, want := range want {
					got := c.answer()
					if size < len(all) { // a request in pieces is for net/http
						_, got, _ = strings.Cut(got, " ")
						_, want, _ = strings.Cut(want, " ")
					}
					if got != want+suffix {
						t.Fatalf("pieces of %d bytes, answer %d: %q, want %q", size, i, got, want+suffix)
					}
				}
			})
		}
	}
}

// TestConnectionEnds: when a connection that was taken over ends, and when it does not.
func TestConnectionEnds(t *testing.T) {
	for _, tc := range []struct {
		what, request string
		reads         bool
		want          string        // the answer
		after         time.Duration // the end
	}{
		{"idle", getOf("/"), true, "http1 /", idle},
		{"slow backend", getOf("/slow"), true, "http1 /slow", 11 * idle},
		{"half a request", "GET / HTTP/1.1\r\n", true, "closed", time.Second},
		{"invalid request", "GET / HTTP/1.1\r\nHost: x\r\nA : b\r\n\r\n", true, "400 Bad Request: invalid header name, last", 0},
		{"body shorter than announced", getOf("/short"), true, "cut off", 0},
		{"panic", getOf("/panic"), true, "closed", 0},
		{"stalled client", getOf("/endless"), false, "", stall},
	} {
		synctest.Test(t, func(t *testing.T) {
			var logged strings.Builder
			s := newServer(&logged)
			c := dial(s)
			c.ask(getOf("/"))
			began := time.Now()
			if io.WriteString(c, tc.request); !tc.reads {
				s.running.Wait()
			} else if got := c.answer(); got != tc.want {
				t.Errorf("%s: answer %q, want %q", tc.what, got, tc.want)
			}
			io.Copy(io.Discard, c)
			if took := time.Since(began); took != tc.after {
				t.Errorf("%s: the connection ended after %s, want %s", tc.what, took, tc.after)
			}
			if strings.Contains(logged.String(), "a fault") != (tc.what == "panic") {
				t.Errorf("%s: log %q", tc.what, &logged)
			}
		})
	}
}

// TestClientLeaves: that ends the running request. The next request, sent early, does not.
func TestClientLeaves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t.Output())
		c := dial(s)
		io.WriteString(c, getOf("/slow"))
		time.Sleep(time.Second)
		got := []string{c.ask(getOf("/next")), c.answer()}
		if diff := cmp.Diff([]string{"http1 /slow", "http1 /next"}, got); diff != "" {
			t.Error(diff)
		}
		io.WriteString(c, getOf("/wait"))
		time.Sleep(10 * idle)
		c.Close()
		s.running.Wait()
	})
}

// TestShutdown: idle connections end at once and running requests finish. Close ends those too.
func TestShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t.Output())
		quiet, slow, waiting := dial(s), dial(s), dial(s)
		quiet.ask(getOf("/"))
		io.WriteString(slow, getOf("/slow"))
		io.WriteString(waiting, getOf("/wait"))
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		done, began := make(chan error), time.Now()
		go func() { done <- s.Shutdown(ctx) }()
		if got := quiet.answer(); got != "closed" || time.Since(began) > 0 {
			t.Errorf("idle connection: %s after %s", got, time.Since(began))
		}
		if got := slow.answer(); got != "http1 /slow, last" {
			t.Errorf("running request: %s", got)
		}
		if err := <-done; err != context.DeadlineExceeded {
			t.Errorf("Shutdown while a request runs: %v", err)
		}
		s.Close()
		s.running.Wait()
	})
}

// scripted is a connection whose reads return the texts in turn, each with its error, and then io.EOF.
type scripted struct {
	net.Conn
	texts []string
	errs  []error
}

func (s *scripted) Read(b []byte) (n int, err error) {
	if len(s.texts) == 0 {
		return 0, io.EOF
	}
	if n = copy(b, s.texts[0]); n < len(s.texts[0]) {
		s.texts[0] = s.texts[0][n:]
		return n, nil
	}
	err, s.texts, s.errs = s.errs[0], s.texts[1:], s.errs[1:]
	return n, err
}

// TestHalfClose: a client that closes its direction after the request gets a quick answer.
func TestHalfClose(t *testing.T) {
	for _, request := range []string{getOf("/quick"), "GET /quick HTTP/1.0\r\n\r\n", "POST /quick HTTP/1.1\r\nHost: x\r\n\r\n"} {
		synctest.Test(t, func(t *testing.T) {
			c, server := net.Pipe()
			newServer(t.Output()).Serve(Port{Listener: &single{next: &scripted{server, []string{request}, []error{nil}}}})
			if b, _ := io.ReadAll(c); !strings.Contains(string(b), "/quick") || strings.Contains(string(b), "canceled") {
				t.Errorf("%q: answer %q", request, b)
			}
		})
	}
}

// TestHijackFails: the connection is closed. A client causes this if TLS returns a request together with a timeout,
// and more data follows.
func TestHijackFails(t *testing.T) {
	for _, rest := range []string{" HTTP/1.1\r\nHost: x\r\n\r\n", "upgrade HTTP/1.1\r\nHost: x\r\nUpgrade: x\r\n\r\n"} {
		synctest.Test(t, func(t *testing.T) {
			c, server := net.Pipe()
			pieces := &scripted{server, []string{"GET /", rest, "G"}, []error{nil, os.ErrDeadlineExceeded, nil}}
			newServer(t.Output()).Serve(Port{Listener: &single{next: pieces}})
			c.SetDeadline(time.Now().Add(time.Hour))
			if b, err := io.ReadAll(c); len(b) > 0 || err != nil {
				t.Errorf("%q: answer %q, %v", rest, b, err)
			}
		})
	}
}

// TestLatePreface: only a new connection can begin with HTTP/2. A proxy in front would not see its requests.
func TestLatePreface(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t.Output())
		h2 := &http.Transport{Protocols: new(http.Protocols)}
		h2.Protocols.SetUnencryptedHTTP2(true)
		for _, late := range []bool{false, true} {
			h2.DialContext = func(context.Context, string, string) (net.Conn, error) {
				c := dial(s)
				if late {
					c.ask(getOf("/"))
				}
				return c, nil
			}
			answer, err := (&http.Client{Transport: h2}).Head("http://x/")
			if (err != nil) != late {
				t.Errorf("after another request: %t: %v, %v", late, answer, err)
			}
			synctest.Wait()
			h2.CloseIdleConnections()
		}
	})
}

// TestLargeHeader: an idle connection does not keep the memory for the headers of a large answer.
func TestLargeHeader(t *testing.T) {
	for _, status := range []int{http.StatusOK, http.StatusEarlyHints} {
		w := &writer{out: bufio.NewWriter(io.Discard), header: http.Header{}, ending: t.Context()}
		large := w.Header()
		for i := range 1000 {
			large.Set(fmt.Sprint("A-", i), "b")
		}
		w.WriteHeader(status)
		clear(large)
		if w.finish(); reflect.ValueOf(w.header).Pointer() == reflect.ValueOf(large).Pointer() {
			t.Errorf("status %d: the map is kept", status)
		}
	}
}
