package ingress

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"nodenet/ingress/fields"
	"nodenet/test/harness/bubble"
)

// from is a connection of a client with an address.
type from struct {
	net.Conn
	addr netip.Addr
}

func (f from) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(netip.AddrPortFrom(f.addr, 1000)) }

// crowd is a server, and the clients' ends of its connections. All sleeps of its tests are in virtual time.
type crowd struct {
	*Server
	ln    pipes
	conns map[string][]net.Conn
}

func newCrowd(t *testing.T, o Options, edit func(*conns)) *crowd {
	c := &crowd{New(o), make(pipes), map[string][]net.Conn{}}
	c.Server.conns.slots = make(chan struct{}, 5000) // whatever files this machine allows
	edit(c.Server.conns)
	srv := c.serve(c.ln, false)
	t.Cleanup(func() { close(c.ln); srv.Close(); time.Sleep(time.Second) }) // the last watch ends
	return c
}

// connect opens n connections for a client. A %d in its address stands for their number.
func (c *crowd) connect(addr string, n int) {
	for i := range n {
		a, b := net.Pipe()
		c.ln <- from{b, netip.MustParseAddr(strings.ReplaceAll(addr, "%d", fmt.Sprint(i)))}
		c.conns[addr] = append(c.conns[addr], a)
	}
	synctest.Wait()
}

// open returns how many of a client's connections are open. They must be its oldest.
func (c *crowd) open(t *testing.T, addr string) int {
	closed := func(c net.Conn) bool { return c.SetDeadline(time.Time{}) != nil }
	n := len(slices.DeleteFunc(slices.Clone(c.conns[addr]), closed))
	if slices.ContainsFunc(c.conns[addr][:n], closed) {
		t.Errorf("%s has lost a connection before a newer one", addr)
	}
	return n
}

// TestOneClientTakesAll: it loses connections when others need them, whatever addresses of its subnet it uses.
func TestOneClientTakesAll(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const greedy, other, balancer = "2001:db8::%d", "192.0.2.1", "192.0.2.2"
		c := newCrowd(t, Options{Settings: Settings{Balancers: []netip.Prefix{netip.MustParsePrefix(balancer + "/32")}}},
			func(cs *conns) { cs.slots = make(chan struct{}, 1000) })
		began := time.Now()
		c.connect(greedy, 1000)
		c.connect(balancer, 600)
		c.connect(other, few)
		if a, b := c.open(t, other), c.open(t, balancer); a != few || b != 600 || time.Since(began) > 0 {
			t.Errorf("the others have %d and %d connections after %s, want all at once", a, b, time.Since(began))
		}
		if n := c.open(t, greedy); n < 250 || n > 300 {
			t.Errorf("the greedy client has %d connections, want most of the 300 that are left", n)
		}
		if st, _ := c.Status(); !strings.Contains(st.Line().Detail, "2001:db8::999 had 1000") {
			t.Errorf("status %+v", st)
		}
		time.Sleep(2 * idleWait) // the connections and the warning end
		if st, _ := c.Status(); st.Line().Fix != "" || len(c.Server.conns.count)+c.Server.conns.crowds > 0 {
			t.Errorf("later: status %+v, %+v", st, c.Server.conns)
		}
	})
}

// TestMemoryIsShort: connections are closed until a third of the memory is in use, but not the last few.
func TestMemoryIsShort(t *testing.T) {
	const greedy, others = "192.0.2.1", "2001:db8:%d::1"
	for _, tc := range []struct {
		what                 string
		memory, base         uint64 // in units of one connection
		greedy, others, most int    // at least the first two are left, and at most the third in all
	}{
		{"enough", 2000, 0, 800, 200, 1000},
		{"one client", 1500, 0, 230, 200, 500},
		{"many clients", 450, 0, usual, 120, 150},
		{"other parts have it all", 450, 450, usual, few - usual - 1, few},
	} {
		bubble.Test(t, func(t *testing.T) {
			c := newCrowd(t, Options{}, func(cs *conns) {
				cs.memory, cs.used = tc.memory, func() uint64 { return tc.base + uint64(len(cs.slots)) - 1 }
			})
			c.connect(greedy, 800)
			c.connect(others, 200)
			time.Sleep(headerWait / 2) // memory is freed, and no connection has timed out
			if a, b := c.open(t, greedy), c.open(t, others); a < tc.greedy || b < tc.others || a+b > tc.most {
				t.Errorf("%s: %d and %d connections are left, want %+v", tc.what, a, b, tc)
			}
		})
	}
}

// TestMemoryStaysFree: a client that has lost connections cannot open them again at once. Others can.
func TestMemoryStaysFree(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const greedy, other = "192.0.2.1", "192.0.2.2"
		c := newCrowd(t, Options{}, func(cs *conns) { cs.memory, cs.used = 900, func() uint64 { return uint64(len(cs.slots)) } })
		c.connect(greedy, 500)
		time.Sleep(time.Second) // memory is freed
		left := c.open(t, greedy)
		c.connect(greedy, 100)
		c.connect(other, 100)
		if a, b := c.open(t, greedy), c.open(t, other); a != left || left > 300 || b != 100 {
			t.Errorf("the greedy client has %d connections, then %d; the other one has %d", left, a, b)
		}
	})
}

// TestCrowdOfAddresses: a browser that was there before keeps its connections, and is not named.
func TestCrowdOfAddresses(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const browser = "192.0.2.1"
		c := newCrowd(t, Options{}, func(cs *conns) { cs.memory, cs.used = 900, func() uint64 { return uint64(len(cs.slots)) } })
		c.connect(browser, 6)
		c.connect("2001:db8:%d::1", 500)
		time.Sleep(time.Second) // memory is freed
		if st, _ := c.Status(); c.open(t, browser) != 6 || !strings.HasSuffix(st.Line().Detail, "of 506 connections were closed") {
			t.Errorf("the browser has %d connections; status %+v", c.open(t, browser), st)
		}
	})
}

// TestMemoryIsFreed: new connections that hold nothing do not shield the older ones that have the memory.
func TestMemoryIsFreed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newCrowd(t, Options{}, func(cs *conns) {
			cs.memory, cs.used = 900, func() (old uint64) {
				cs.mu.Lock()
				defer cs.mu.Unlock()
				for c := range cs.open {
					if c.number <= 400 { // the first round closes mostly the others
						old += 2
					}
				}
				return old
			}
		})
		c.connect("2001:db8:%d::1", 1000)
		for i := range 20 {
			time.Sleep(watchEvery + time.Millisecond) // one round of closing
			c.connect(fmt.Sprintf("2001:db9:%d:%%d::1", i), 400)
		}
		if n := c.open(t, "2001:db8:%d::1"); n > 150 {
			t.Errorf("%d of the old connections are left, want 150 at most", n)
		}
	})
}

func TestMemoryLimit(t *testing.T) {
	const machine, groups = "MemTotal:        4096 kB\nMemFree:  1 kB\n", "1:name=systemd:/x\n0::/system.slice/a.service\n"
	for want, limits := range map[uint64][3]string{
		4096 << 10: {"", "max\n", "9999999\n"}, 1000: {"", "max\n", "1000\n"}, 2000: {"", "2000\n", "3000\n"}, 500: {"500\n"},
	} {
		root := t.TempDir()
		if err := os.CopyFS(root, fstest.MapFS{
			"proc/meminfo": {Data: []byte(machine)}, "proc/self/cgroup": {Data: []byte(groups)},
			"sys/fs/cgroup/memory.max":                        {Data: []byte(limits[0])},
			"sys/fs/cgroup/system.slice/memory.max":           {Data: []byte(limits[1])},
			"sys/fs/cgroup/system.slice/a.service/memory.max": {Data: []byte(limits[2])},
		}); err != nil {
			t.Fatal(err)
		}
		if got := memoryLimit(root); got != want {
			t.Errorf("limits %q: %d bytes, want %d", limits, got, want)
		}
	}
}

// TestEndlessHead: a head with too many lines is refused before its end, also with TLS and after other requests.
func TestEndlessHead(t *testing.T) {
	addr, _ := secureFront(t, view(t, nil))
	lines := strings.Repeat("a:\r\n", 2*fields.Most)
	get, post := "GET / HTTP/1.1\r\nHost: x\r\n", fmt.Sprintf("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n", len(lines))
	for _, before := range [][]string{nil, {get + "\r\n"}, {post + "\r\n" + lines, post + "\r\n" + lines}} {
		c, err := tls.Dial("tcp", addr, &tls.Config{InsecureSkipVerify: true})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		r := bufio.NewReader(c)
		for _, request := range before {
			if io.WriteString(c, request); status(r) != http.StatusNotFound {
				t.Errorf("%.20q is not answered", request)
			}
		}
		io.WriteString(c, get+lines)
		if got := status(r); got != http.StatusRequestHeaderFieldsTooLarge {
			t.Errorf("after %d requests: status %d", len(before), got)
		}
	}
}

// TestClosedRequestsEnd: when the server closes a connection, its request ends too, although its backend is silent
// and nobody reads from the client.
func TestClosedRequestsEnd(t *testing.T) {
	const get = "GET / HTTP/1.1\r\nHost: x\r\n"
	for _, request := range []string{get + "\r\n" + get, "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9999999999\r\n\r\n",
		get + "Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n"} {
		begun := make(chan bool)
		_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
			c, _, _ := http.NewResponseController(w).Hijack()
			t.Cleanup(func() { c.Close() })
			if r.Header.Get("Upgrade") != "" {
				io.WriteString(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
			}
			begun <- true
		})
		s, srv := front(t, view(t, [][2]string{{"/", "web"}}, service("web", 80, at)))
		c, err := net.Dial("tcp", srv.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		io.WriteString(c, request)
		<-begun
		c.SetWriteDeadline(time.Now().Add(300 * time.Millisecond))
		io.Copy(c, zeros{}) // fills the buffers on the way
		s.conns.mu.Lock()
		open := s.conns.ranked(0)
		s.conns.mu.Unlock()
		open[0].abort()
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		if s.Drain(ctx); ctx.Err() != nil {
			t.Errorf("%q still runs", request)
		}
		cancel()
	}
}

// TestEndlessHello: the first message of TLS has a limit too, however small its records are.
func TestEndlessHello(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := dialAlone(t, true)
		const record = "\x16\x03\x01\x00"
		hello := record + "\x04\x01\x00\xff\xff" + strings.Repeat(record+"\x01\x00", 60000)
		if n, _ := io.WriteString(c, hello); n > 4*helloBytes {
			t.Errorf("the server has taken %d bytes", n)
		}
	})
}
