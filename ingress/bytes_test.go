package ingress

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"nodenet/test/harness/bubble"
)

// wire is one end of a connection, on which a test writes and expects bytes.
type wire struct {
	net.Conn
	t *testing.T
	r *bufio.Reader
}

func newWire(t *testing.T, c net.Conn) *wire {
	t.Cleanup(func() { c.Close() })
	_ = c.SetDeadline(time.Now().Add(10 * time.Minute))
	return &wire{c, t, bufio.NewReader(c)}
}

// say returns when all has been written or the other end is slow to read.
func (w *wire) say(text string) {
	go func() { _, _ = io.WriteString(w, text) }()
	synctest.Wait()
}

// head reads a head. It must have the wanted lines, and none that begins like a text after a "-".
func (w *wire) head(want ...string) {
	w.t.Helper()
	head := "\r\n"
	for !strings.HasSuffix(head, "\r\n\r\n") {
		line, err := w.r.ReadString('\n')
		if head += line; err != nil {
			w.t.Fatalf("after %q: %v", head, err)
		}
	}
	for _, line := range want {
		if start, absent := strings.CutPrefix(line, "-"); absent && strings.Contains(head, "\r\n"+start) ||
			!absent && !strings.Contains(head, "\r\n"+line+"\r\n") {
			w.t.Errorf("want %q:%s", line, head)
		}
	}
}

func (w *wire) gets(want string) {
	w.t.Helper()
	got := make([]byte, len(want))
	if n, err := io.ReadFull(w.r, got); string(got) != want {
		w.t.Fatalf("got %q, %v, want %q", got[:n], err, want)
	}
}

// rig is an entry in memory and in virtual time, of which a test plays the clients and the backends.
type rig struct {
	*Server
	t     *testing.T
	front pipes
	back  chan net.Conn
}

func withRig(t *testing.T, name string, routes []string, play func(*rig)) {
	t.Run(name, func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			r := &rig{New(Options{}), t, make(pipes), make(chan net.Conn, 10)}
			r.table.Store(newTable(declared(t, routes, service("web", 80, rigBackend), service("other", 80))))
			r.pool.Dial = r.dial
			srv := r.serve(r.front, false)
			t.Cleanup(func() { close(r.front); srv.Close(); time.Sleep(time.Hour) }) // all timers run out
			play(r)
		})
	})
}

// client opens a connection and sends something.
func (r *rig) client(text string) *wire {
	c := newWire(r.t, r.front.dial())
	c.say(text)
	return c
}

// backend returns the next new connection to a backend.
func (r *rig) backend() *wire {
	r.t.Helper()
	if synctest.Wait(); len(r.back) == 0 {
		r.t.Fatal("the backend has no new connection")
	}
	return newWire(r.t, <-r.back)
}

const ofX = " HTTP/1.1\r\nHost: x\r\n"

var toWeb = []string{"/ web"}

// TestByteForByte: what need not change passes as it is, in both directions and as soon as it has arrived.
func TestByteForByte(t *testing.T) {
	withRig(t, "headers", toWeb, func(r *rig) {
		c := r.client("PUT /a|b%2fc/ä//d?e=;%zz" + ofX + "Content-MD5: a\r\nx-amz-meta-b: c\r\nPragma: no-cache\r\nCookie: a\r\n" +
			"Cookie: b\r\nConnection: x-hop\r\nX-Hop: a\r\nTE: gzip, trailers\r\nx-forwarded-for: 6.6.6.6\r\nContent-Length: 0\r\n\r\n")
		b := r.backend()
		b.head("PUT /a|b%2fc/ä//d?e=;%zz HTTP/1.1", "Content-MD5: a", "x-amz-meta-b: c", "Cookie: a", "Cookie: b", "TE: trailers",
			"Content-Length: 0", "-Cache-Control", "-User-Agent", "-Accept-Encoding", "-X-Hop", "-x-forwarded-for: 6")
		b.say("HTTP/1.1 103 Early Hints\r\nlink: </a>\r\n\r\n")
		c.head("HTTP/1.1 103 Early Hints", "link: </a>")
		b.say("HTTP/1.1 302 Found\r\nETag: a\r\nx-amz-meta-b: c\r\nPragma: no-cache\r\nLocation: HTTP://x/a|b c#\r\n" +
			"Keep-Alive: max=5\r\ncontent-length: 2\r\n\r\no")
		c.head("ETag: a", "x-amz-meta-b: c", "Location: HTTP://x/a|b c#", "Content-Length: 2", "-Cache-Control", "-Keep-Alive",
			"-link", "-Content-Type", "-Transfer-Encoding")
		c.gets("o") // before the rest
		b.say("k")
		c.gets("k")
		c.say("GET /" + ofX + "Content-Md5: a\r\n\r\n")
		b.head("Content-Md5: a")
	})
	withRig(t, "both directions at once, and trailers", toWeb, func(r *rig) {
		c := r.client("POST /" + ofX + "Transfer-Encoding: chunked\r\nTrailer: X-Sum, X-Real-Ip\r\n\r\n")
		b := r.backend()
		b.head("Transfer-Encoding: chunked", "Trailer: X-Sum") // before any of the body
		b.say("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
		c.head("HTTP/1.1 200 OK")
		for _, chunk := range []string{"1\r\na\r\n", "2\r\nbc\r\n"} {
			c.say(chunk)
			b.gets(chunk)
			b.say(chunk)
			c.gets(chunk)
		}
		c.say("0\r\nX-Sum: 7\r\nX-Real-Ip: 6.6.6.6\r\n\r\n")
		b.gets("0\r\nX-Sum: 7\r\n\r\n")
		b.say("0\r\nX-Sum: 8\r\n\r\n")
		c.gets("0\r\nX-Sum: 8\r\n\r\n")
	})
	withRig(t, "an upload goes on after its answer", toWeb, func(r *rig) {
		c := r.client("POST /" + ofX + "Content-Length: 2\r\n\r\na")
		b := r.backend()
		b.head()
		b.gets("a")
		b.say(okay)
		c.head("HTTP/1.1 200 OK")
		c.gets("ok")
		c.say("b")
		b.gets("b")
	})
	withRig(t, "WebSocket", toWeb, func(r *rig) {
		c := r.client("GET /" + ofX + "Connection: keep-alive, Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Key: a\r\n\r\nearly")
		b := r.backend()
		b.head("Sec-WebSocket-Key: a", "Upgrade: websocket", "Connection: Upgrade")
		b.say("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: WebSocket\r\nSec-WebSocket-Accept: b\r\n\r\nfirst")
		c.head("Sec-WebSocket-Accept: b", "Upgrade: WebSocket")
		b.gets("early")
		c.gets("first")
	})
	for name, answer := range map[string]string{
		"unasked switch": "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: y\r\n\r\n",
		"two lengths":    "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 3\r\n\r\nok",
		"not HTTP":       "220 mail.example.com ESMTP\r\n\r\n",
	} {
		withRig(t, name, toWeb, func(r *rig) {
			c, b := r.client("GET /"+ofX+"\r\n"), r.backend()
			b.head()
			b.say(answer)
			c.head("HTTP/1.1 502 Bad Gateway")
		})
	}
}

// TestRedirectToOtherRoute: strip_prefix leaves the path of another route alone.
func TestRedirectToOtherRoute(t *testing.T) {
	withRig(t, "", []string{"x/app web; strip_prefix", "x/auth other", "x other"}, func(r *rig) {
		for location, want := range map[string]string{
			"https://x/auth/login?rd=%2f": "https://x/auth/login?rd=%2f", "/auth": "/auth",
			"/authors|a?": "/app/authors|a?", "http://x/": "http://x/app/",
		} {
			c, b := r.client("GET /app/"+ofX+"\r\n"), r.backend()
			b.head()
			b.say("HTTP/1.1 302 Found\r\nConnection: close\r\nContent-Length: 0\r\nLocation: " + location + "\r\n\r\n")
			c.head("Location: " + want)
		}
	})
}

// TestOddPaths: a route can allow them, but they never lead around a protected route.
func TestOddPaths(t *testing.T) {
	routes := []string{"x web; odd_paths", "x/s3 web; odd_paths; strip_prefix", "x/plain web", "x/login other; client 192.0.2.1",
		"y web; odd_paths", "y/admin web; client 192.0.2.1", "z web"}
	withRig(t, "", routes, func(r *rig) {
		for request, want := range map[string]string{ // empty: it is refused
			"x//a/../b/./%2e%2e//c": "//a/../b/./%2e%2e//c", `x/a\b#c`: `/a\b%23c`, "x/s3//a/..": "//a/..", "x/plain/../a": "",
			"y/a//b": "/a//b", "y/a/../admin": "", "y//a/admin": "", "z/a/../b": "", `z//a\b`: "/a%5Cb",
		} {
			c := r.client("GET " + request[1:] + " HTTP/1.1\r\nHost: " + request[:1] + "\r\n\r\n")
			if want == "" {
				c.head("HTTP/1.1 400 Bad Request")
			} else {
				r.backend().head("GET " + want + " HTTP/1.1")
			}
		}
	})
}

// TestExpect: the service decides whether a body is sent.
func TestExpect(t *testing.T) {
	const put = "PUT /" + ofX + "Expect: 100-continue\r\nContent-Length: 2\r\n\r\n"
	withRig(t, "refused", toWeb, func(r *rig) {
		c, b := r.client(put), r.backend()
		b.head("Expect: 100-continue")
		time.Sleep(time.Minute)
		b.say("HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n")
		c.head("HTTP/1.1 403 Forbidden", "Connection: close")
		if _, err := b.r.ReadByte(); err != io.EOF {
			r.t.Errorf("the backend, which may still wait for the body, keeps its connection: %v", err)
		}
	})
	for name, interim := range map[string]string{"accepted": "HTTP/1.1 100 Continue\r\n\r\n", "the client stops waiting": ""} {
		withRig(t, name, toWeb, func(r *rig) {
			c, b := r.client(put), r.backend()
			if b.head(); interim != "" {
				b.say(interim)
				c.gets(interim)
			}
			c.say("ab")
			b.gets("ab")
			b.say(okay)
			c.head("HTTP/1.1 200 OK")
		})
	}
	for answer, sent := range map[string]int64{"HTTP/1.1 403 Forbidden\r\n": 0, "HTTP/1.1 100 Continue\r\n": 2, "": 2} {
		withRig(t, "HTTP/2 "+strings.TrimSpace(answer), toWeb, func(r *rig) {
			client, body := clientOfVersion(2), &io.LimitedReader{R: zeros{}, N: 2}
			client.ExpectContinueTimeout, client.DialContext = time.Hour, r.dialFront
			request, _ := http.NewRequest("PUT", "http://x/", body)
			request.ContentLength, request.Header["Expect"] = 2, []string{"100-continue"}
			go func() { _, _ = client.RoundTrip(request) }()
			b := r.backend()
			if b.head("Expect: 100-continue"); answer != "" {
				b.say(answer + "Content-Length: 0\r\n\r\n")
			}
			time.Sleep(2 * continueWait)
			if synctest.Wait(); 2-body.N != sent {
				r.t.Errorf("the client has sent %d bytes, want %d", 2-body.N, sent)
			}
		})
	}
}

// TestRefusalArrives: a client that reads only after it has sent a large body gets the refusal, and no reset.
func TestRefusalArrives(t *testing.T) {
	_, at := backendServer(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) })
	v := view(t, [][2]string{{"/small", "web"}, {"/", "web"}}, service("web", 80, at))
	v.Ingress[0].MaxUploadMB = 1
	_, srv := front(t, v)
	for path, want := range map[string]int{"/": 403, "/small": 413} {
		c, err := net.Dial("tcp", srv.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		_, _ = io.WriteString(c, "PUT "+path+ofX+"Content-Length: 30000000\r\n\r\n")
		if _, err := io.CopyN(c, zeros{}, 30000000); err != nil {
			t.Errorf("%s: %v", path, err)
		}
		if got := status(bufio.NewReader(c)); got != want {
			t.Errorf("%s: status %d, want %d", path, got, want)
		}
	}
}

// TestHalfClose: a client that closes its direction after the request, as nc does, gets a quick answer.
func TestHalfClose(t *testing.T) {
	withRig(t, "", toWeb, func(r *rig) {
		a, b := net.Pipe()
		r.front <- halfClosed{b, strings.NewReader("GET /" + ofX + "\r\n")}
		backend := r.backend()
		backend.head()
		backend.say(okay)
		newWire(r.t, a).head("HTTP/1.1 200 OK")
	})
}

type halfClosed struct {
	net.Conn
	text io.Reader
}

func (h halfClosed) Read(b []byte) (int, error) { return h.text.Read(b) }
