package ingress

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

var rigBackend = netip.MustParseAddrPort("10.0.0.1:80")

func (r *rig) dial(context.Context, string, string) (net.Conn, error) {
	a, b := net.Pipe()
	r.back <- b
	return a, nil
}

func (r *rig) dialFront(context.Context, string, string) (net.Conn, error) {
	return r.front.dial(), nil
}

// answers lets a backend answer the request that it gets next, and the client read that.
func (w *wire) answers(client *wire, answer string) {
	w.t.Helper()
	w.head()
	w.say(answer)
	client.head("HTTP/1.1 200 OK")
	client.gets("ok")
	synctest.Wait()
}

// TestLoggedInConnection: it serves its client alone, whatever the method, and ends with the client's connection.
func TestLoggedInConnection(t *testing.T) {
	for _, scheme := range []string{"NTLM", "negotiate"} {
		withRig(t, scheme, toWeb, func(r *rig) {
			anna := r.client("GET /" + ofX + "Authorization: " + scheme + " abc\r\n\r\n")
			annas := r.backend()
			annas.answers(anna, okay)
			other := r.client("GET /" + ofX + "\r\n")
			r.backend().answers(other, okay)
			time.Sleep(5 * time.Second)
			anna.say("POST /" + ofX + "\r\n")
			annas.answers(anna, okay)
			anna.Close()
			began := time.Now()
			if _, err := annas.r.ReadByte(); err != io.EOF || time.Since(began) > time.Second {
				r.t.Errorf("%s after its client has left: %v", time.Since(began), err)
			}
		})
	}
}

// TestStaleConnections: no request gets a connection that its backend may be closing, unless it can be sent again.
func TestStaleConnections(t *testing.T) {
	for _, tc := range []struct {
		method, announced string
		idle              time.Duration
		connection        string
	}{
		{"POST", "", 100 * time.Millisecond, "same"},
		{"POST", "", 1900 * time.Millisecond, "new"}, // gunicorn announces nothing
		{"GET", "", 30 * time.Second, "same"},
		{"GET", "Keep-Alive: timeout=5, max=9\r\n", 3 * time.Second, "same"},
		{"GET", "Keep-Alive: max=9, timeout=5\r\n", 4500 * time.Millisecond, "new"},
		{"GET", "", 2 * time.Minute, "new"},
	} {
		withRig(t, tc.method+" after "+tc.idle.String(), toWeb, func(r *rig) {
			request, answer := tc.method+" /"+ofX+"\r\n", strings.Replace(okay, "Con", tc.announced+"Con", 1)
			c, b := r.client(request), r.backend()
			b.answers(c, answer)
			time.Sleep(tc.idle)
			if c = r.client(request); tc.connection == "new" {
				b = r.backend()
			}
			b.answers(c, answer)
		})
	}
}

// TestUnaskedAnswer: what a backend sends on an idle connection is not the answer to the next request.
func TestUnaskedAnswer(t *testing.T) {
	idle := make(chan net.Conn, 2)
	_, at := backendServer(t, func(w http.ResponseWriter, _ *http.Request) {
		c, _, _ := http.NewResponseController(w).Hijack()
		t.Cleanup(func() { c.Close() })
		_, _ = io.WriteString(c, okay)
		idle <- c
	})
	_, srv := front(t, view(t, [][2]string{{"/", "web"}}, service("web", 80, at)))
	for _, method := range []string{"POST", "POST", "GET"} {
		if status, body, _ := ask(t, srv, method, "", "/", nil); body != "ok" {
			t.Fatalf("%s: %d %q", method, status, body)
		}
		c := <-idle
		_, _ = io.WriteString(c, "HTTP/1.1 408 Request Timeout\r\nContent-Length: 0\r\n\r\n")
		for tcpInfo(t, c).Unacked > 0 { // until it has arrived
			time.Sleep(time.Millisecond)
		}
	}
}

func tcpInfo(t *testing.T, c net.Conn) (info *unix.TCPInfo) {
	raw, err := c.(syscall.Conn).SyscallConn()
	if err == nil {
		_ = raw.Control(func(fd uintptr) { info, err = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO) })
	}
	if err != nil {
		t.Fatal(err)
	}
	return info
}

// TestBusyBackend: a request waits for the only backend. If that is in vain, the log and the trace have the reason.
func TestBusyBackend(t *testing.T) {
	for _, busy := range []time.Duration{20 * time.Second, time.Hour} {
		withRig(t, busy.String(), toWeb, func(r *rig) {
			lines, free := make(logLines, 10), time.Now().Add(busy)
			r.log = slog.New(slog.NewTextHandler(lines, nil))
			r.pool.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
				if time.Now().After(free) {
					return r.dial(ctx, network, address)
				}
				time.Sleep(dialer.Timeout)
				return nil, &net.OpError{Op: "dial", Net: network, Err: os.ErrDeadlineExceeded}
			}
			c := r.client("POST /" + ofX + "Content-Length: 2\r\n\r\nab")
			if busy < busyWait {
				time.Sleep(busy + 2*dialer.Timeout)
				b := r.backend()
				b.head()
				b.gets("ab")
				return
			}
			second := r.client("GET /" + ofX + "\r\n")
			c.head("HTTP/1.1 502 Bad Gateway")
			second.head("HTTP/1.1 502 Bad Gateway")
			if line := <-lines; len(lines) > 0 || !strings.Contains(line, `WARN msg="web request failed" route=/ backend=10.0.0.1:80 err="dial tcp: i/o timeout"`) {
				r.t.Errorf("logged %s and %d more", line, len(lines))
			}
			time.Sleep(time.Minute)
			if got := traced(r.t, r.Server, "http://x/").Failure; got != "1m0s ago at 10.0.0.1:80: dial tcp: i/o timeout" {
				r.t.Errorf("the trace has %q", got)
			}
		})
	}
}

// TestLostProbes: a quiet connection to a backend outlasts lost packets. With TCP_USER_TIMEOUT, Linux counts the
// time of silence instead of the probes.
func TestLostProbes(t *testing.T) {
	_, at := backendServer(t, func(http.ResponseWriter, *http.Request) {})
	c, err := New(Options{}).pool.Dial(t.Context(), "tcp", at.String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	raw, _ := c.(syscall.Conn).SyscallConn()
	_ = raw.Control(func(fd uintptr) {
		timeout, _ := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT)
		if probes, _ := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_KEEPCNT); probes < 3 || timeout != 0 {
			t.Errorf("%d probes, and a timeout of %d ms", probes, timeout)
		}
	})
}
