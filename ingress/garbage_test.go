package ingress

import (
	"bytes"
	"net"
	"net/netip"
	"runtime"
	"strings"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/needs"
	"nodenet/test/repo/budget"
)

// frugalBackend serves one connection, and allocates no memory for its requests.
func frugalBackend(t testing.TB) netip.AddrPort {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	go func() {
		c, err := ln.Accept()
		for b, answer := make([]byte, 4096), []byte(strings.Replace(okay, "\r\n", "\r\nEtag: \"0\"\r\n", 1)); err == nil; {
			if _, err = c.Read(b); err == nil {
				answer[bytes.IndexByte(answer, '"')+1] ^= 1
				c.Write(answer)
			}
		}
	}()
	return ln.Addr().(*net.TCPAddr).AddrPort()
}

// frugalClient returns a function that sends a request over the same connection each time, with another URL.
// It allocates no memory.
func frugalClient(t testing.TB, v *state.View) func() {
	_, srv := front(t, v)
	c, err := net.Dial("tcp", srv.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	request := []byte("GET /album/0?size=large HTTP/1.1\r\nhost: photos.example.com\r\nConnection: keep-alive\r\nCookie: a=b\r\n\r\n")
	digit, b := bytes.IndexByte(request, '0'), make([]byte, 4096)
	return func() {
		request[digit] ^= 1
		c.Write(request)
		if n, err := c.Read(b); !bytes.HasSuffix(b[:n], []byte("\r\n\r\nok")) {
			t.Fatalf("%q, %v", b[:n], err)
		}
	}
}

// TestNothingPilesUp: a connection keeps nothing of its past requests, whatever the route's settings.
func TestNothingPilesUp(t *testing.T) {
	v := view(t, [][2]string{{"*.example.com/album", "web"}}, service("web", 80, frugalBackend(t)))
	r := v.Ingress[0]
	r.Timeout, r.MaxUploadMB, r.Sticky, r.Log, r.StripPrefix = spec.Duration(time.Hour), 1, true, true, true
	ask := frugalClient(t, v)
	objects := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapObjects)
	}
	const requests = 2000
	before := objects()
	for range requests {
		ask()
	}
	if more := objects() - before; more > requests/2 {
		t.Errorf("%d more objects after %d requests", more, requests)
	}
}

func TestRequestBudget(t *testing.T) {
	needs.NoRaceDetector(t, "it empties pools")
	ask := frugalClient(t, view(t, [][2]string{{"*.example.com/album", "web"}}, service("web", 80, frugalBackend(t))))
	budget.Check(t, "allocations for an HTTP request", int(testing.AllocsPerRun(1000, ask)))
}
