package gossip

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/gossip/identity"
	"nodenet/internal/state"
	"nodenet/test/harness/needs"
)

func TestGateIsFair(t *testing.T) {
	peer, flood, joiner := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("198.51.100.1"), netip.MustParseAddr("203.0.113.1")
	g := newGate(8, func(a netip.Addr) bool { return a == peer })
	open := func(a netip.Addr) (*pass, *closeConn) {
		c := &closeConn{}
		return g.admit(c, a), c
	}
	// Sources of a flood: each at its own address.
	var conns []*closeConn
	for i := range 4 {
		for range 2 {
			p, c := open(netip.AddrFrom4([4]byte{198, 51, 100, byte(i)}))
			if p == nil {
				t.Fatal("refused while there is room")
			}
			conns = append(conns, c)
		}
	}
	p, _ := open(joiner)
	if p == nil {
		t.Fatal("a new source is kept out by sources that have several")
	}
	if n := closed(conns); n != 1 || !conns[0].closed {
		t.Errorf("%d connections were given up for it, the oldest: %v", n, conns[0].closed)
	}
	if q, _ := open(netip.AddrFrom4([4]byte{198, 51, 100, 3})); q != nil {
		t.Error("a source that has its share got more")
	}
	for i := range perSource {
		q, _ := open(peer)
		if want := i < 8; (q != nil) != want {
			t.Errorf("connection %d of a known node: admitted %v, want %v", i+1, q != nil, want)
		}
	}
	p.done()
	p.done()
	if g.held() != 15 {
		t.Errorf("%d places are taken, want 15", g.held())
	}
	one := newGate(100, nil)
	for i := range 3 * perSource {
		// One source of IPv6 is a /64.
		a := netip.MustParseAddr("2001:db8::").As16()
		a[15] = byte(i)
		one.admit(&closeConn{}, netip.AddrFrom16(a))
		if got, want := one.held(), min(i+1, perSource); got != want {
			t.Fatalf("%d connections of one /64 have %d places, want %d", i+1, got, want)
		}
	}
	// All equal, each alone at its source: who has stood long enough goes.
	old := newGate(2, nil)
	first, c := &pass{}, &closeConn{}
	if first = old.admit(c, flood); first == nil {
		t.Fatal("refused while there is room")
	}
	old.admit(&closeConn{}, peer)
	if old.admit(&closeConn{}, joiner) != nil {
		t.Error("a connection was given up before it could do anything")
	}
	first.since = first.since.Add(-minStay)
	if old.admit(&closeConn{}, joiner) == nil || !c.closed {
		t.Error("a connection that stands for long keeps a newcomer out")
	}
}

// A newcomer from a source that has its share takes the place of its oldest
// silent connection, then of one that has spoken and taken too long.
func TestGateReplacesIdle(t *testing.T) {
	peer := netip.MustParseAddr("192.0.2.1")
	g := newGate(100, func(a netip.Addr) bool { return a == peer })
	var passes []*pass
	var conns []*closeConn
	enter := func() bool {
		c := &closeConn{}
		p := g.admit(c, peer)
		if p != nil {
			p.spoken.Store(true)
			conns, passes = append(conns, c), append(passes, p)
		}
		return p != nil
	}
	for range perSource {
		enter()
	}
	if enter() {
		t.Error("a connection was given up within its handshake")
	}
	passes[1].since = passes[1].since.Add(-spokenStay)
	passes[2].spoken.Store(false)
	for _, i := range []int{2, 1} {
		if !enter() || !conns[i].closed {
			t.Errorf("no newcomer took the place of connection %d", i)
		}
	}
	if enter() || closed(conns) != 2 {
		t.Error("another connection was given up within its handshake")
	}
}

// A host whose containers open one TLS connection after the other, from its own address, is
// still connected at once: they cannot take the places of members.
func TestPeerPassesFloodFromItsAddress(t *testing.T) {
	a, b := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")
	g := newGate(100, func(netip.Addr) bool { return true })
	var stay []*closeConn
	enter := func(from netip.Addr, member state.NodeID) bool {
		c := &closeConn{}
		p := g.admit(c, from)
		if p == nil {
			return false
		}
		p.spoken.Store(true)
		ok := p.greet(member)
		if ok && member != "" {
			stay = append(stay, c)
		}
		if !ok {
			p.done() // as answer does
		}
		return ok
	}
	for i := range 10 * perSource {
		if ok := enter(a, ""); ok != (i < perSource/2) {
			t.Errorf("connection %d of the flood: %v", i+1, ok)
		}
		if i%perSource == 0 && !enter(a, "node1") {
			t.Errorf("the node was refused after %d connections from its address", i+1)
		}
	}
	if !enter(b, "node1") || !enter(b, "") {
		t.Error("refused at another address")
	}
	if n := closed(stay); n != 0 {
		t.Errorf("%d connections of the node were given up for others", n)
	}
	for range 2 * perSource {
		enter(b, "node1")
	}
	if n := g.members.bySource[state.NodeID("node1")]; n > perSource {
		t.Errorf("the node has %d places", n)
	}
	for i := range 300 {
		enter(netip.AddrFrom4([4]byte{198, 51, 100, byte(i)}), state.NodeID(fmt.Sprint("made-up-", i)))
	}
	if n := len(g.members.passes); n > 100 {
		t.Errorf("made-up members have %d places, want 100 at most", n)
	}
}

// Forty idle connections from each node's own address to the other's sync port,
// as any process or container of a host can open them, keep two nodes apart no
// longer than a moment.
func TestIdleConnectionsFromPeersAddress(t *testing.T) {
	l := newLab(t)
	ns := l.cluster(2)
	a, b := ns[0], ns[1]
	l.equal(a, b)
	b.stop()
	stop, done := make(chan struct{}), make(chan struct{})
	idle := func(from, to *testNode) {
		defer func() { done <- struct{}{} }()
		conns := make([]net.Conn, 40)
		d := net.Dialer{LocalAddr: &net.TCPAddr{IP: from.addr.AsSlice()}, Timeout: time.Second}
		for i := 0; ; i++ {
			select {
			case <-stop:
				for _, c := range conns {
					if c != nil {
						c.Close()
					}
				}
				return
			default:
			}
			// What was closed is opened anew, one after the other.
			if c := conns[i%len(conns)]; c != nil {
				c.SetReadDeadline(time.Now().Add(time.Millisecond))
				if _, err := c.Read(make([]byte, 1)); errors.Is(err, os.ErrDeadlineExceeded) {
					continue
				}
				c.Close()
			}
			conns[i%len(conns)], _ = d.Dial("tcp", netip.AddrPortFrom(to.addr, DefaultSyncPort).String())
		}
	}
	go idle(a, b)
	go idle(b, a)
	defer func() { close(stop); <-done; <-done }()
	eventually(t, "the idle connections have their share", func() bool { return a.early.held() >= perSource })
	b.start(nil)
	eventually(t, "the nodes are connected", func() bool { return a.link(b.id.ID) != nil })
	a.write(name("written-meanwhile"))
	l.equal(a, b)
}

func closed(list []*closeConn) (n int) {
	for _, c := range list {
		if c.closed {
			n++
		}
	}
	return n
}

// halfOpen opens TCP connections to a port, from many addresses, and says
// nothing on them. They are plain descriptors: what they cost this side is the
// kernel's.
type halfOpen struct {
	t   *testing.T
	to  netip.AddrPort
	lab *lab
	fds []int

	queue int // the socket that listens at to
}

func (h *halfOpen) dial(i int) int {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		h.t.Fatalf("socket %d: %v", i, err)
	}
	// 50 sources of 200 connections each.
	unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, netA, h.lab.b, byte(200 + i%50)}})
	if err := unix.Connect(fd, &unix.SockaddrInet4{Addr: h.to.Addr().As4(), Port: int(h.to.Port())}); err != nil && err != unix.EINPROGRESS {
		h.t.Fatalf("connect %d: %v", i, err)
	}
	return fd
}

func (h *halfOpen) open(n int) {
	h.queue = h.listener()
	for i := range n {
		for h.waiting() > 64 {
			time.Sleep(time.Millisecond)
		}
		h.fds = append(h.fds, h.dial(i))
	}
}

// renew opens anew, without end, what was closed, as fast as the server accepts. In a full queue of the kernel's
// luck would decide who is next, and on a busy machine it is always full.
func (h *halfOpen) renew(stop <-chan struct{}) {
	for i := 0; ; {
		select {
		case <-stop:
			return
		case <-time.After(200 * time.Microsecond):
		}
		if h.waiting() > 64 {
			continue
		}
		k := i % len(h.fds)
		unix.Close(h.fds[k])
		h.fds[k] = h.dial(k)
		i++
	}
}

// waiting is how many connections wait to be accepted: Unacked of a socket that listens.
func (h *halfOpen) waiting() uint32 {
	info, err := unix.GetsockoptTCPInfo(h.queue, unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil {
		return 0
	}
	return info.Unacked
}

// listener returns the descriptor by which this process listens at h.to.
func (h *halfOpen) listener() int {
	fds, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		h.t.Error(err)
	}
	for _, f := range fds {
		fd, _ := strconv.Atoi(f.Name())
		at, _ := unix.Getsockname(fd)
		in, ok := at.(*unix.SockaddrInet4)
		listens, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ACCEPTCONN)
		if ok && listens == 1 && netip.AddrPortFrom(netip.AddrFrom4(in.Addr), uint16(in.Port)) == h.to {
			return fd
		}
	}
	h.t.Errorf("nobody listens at %s", h.to)
	return -1
}

func (h *halfOpen) close() {
	for _, fd := range h.fds {
		unix.Close(fd)
	}
}

type cost struct {
	heap       uint64
	goroutines int
}

func costNow() cost {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return cost{m.HeapInuse + m.StackInuse, runtime.NumGoroutine()}
}

// maxGrown bounds what a flood may cost, in bytes. The race detector more than
// doubles what is measured without it.
const maxGrown = 48 << 20

// Ten thousand connections that say nothing, on each port, cost bounded
// memory, and who belongs to the cluster gets in meanwhile: a known node that
// was restarted, and one that nobody knows yet.
func TestTenThousandHalfOpen(t *testing.T) {
	const n = 10_000
	var lim unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &lim); err != nil {
		t.Fatal(err)
	}
	want := unix.Rlimit{Cur: n + 2000, Max: max(lim.Max, n+2000)}
	if lim.Cur < want.Cur {
		if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &want); err != nil {
			needs.Missing(t, fmt.Sprintf("%d descriptors, and the limit of %d cannot be raised: %v", want.Cur, lim.Cur, err))
		}
		defer unix.Setrlimit(unix.RLIMIT_NOFILE, &lim)
	}
	for name, port := range map[string]uint16{"sync port": DefaultSyncPort, "membership port": DefaultGossipPort} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t)
			ns := l.cluster(2)
			a, b := ns[0], ns[1]
			l.equal(a, b)
			l.allAlive(a, b)
			before := costNow()
			h := &halfOpen{t: t, to: netip.AddrPortFrom(a.addr, port), lab: l}
			defer h.close()
			h.open(n)
			// Those that were let go of take a moment to end.
			eventually(t, "the connections beyond the limits are gone", func() bool {
				return runtime.NumGoroutine()-before.goroutines <= 4*earlyConns
			})
			during := costNow()
			stop, done := make(chan struct{}), make(chan struct{})
			go func() { defer close(done); h.renew(stop) }()
			defer func() { close(stop); <-done }()

			b.stop()
			b.start(nil)
			eventually(t, "a known node that was restarted is back", func() bool { return a.link(b.id.ID) != nil && a.live(b).State == state.Alive })
			c := l.node("node3", nodeOpts{cluster: &identity.Cluster{}, secret: a.opts.Secret, join: []string{a.sync()}})
			select {
			case <-c.Synced():
			case <-time.After(timeout):
				t.Fatal("a new node does not get in")
			}
			b.announce(false)
			c.announce(false)
			l.equal(a, b, c)
			l.allAlive(a, b, c)
			t.Logf("heap and stacks %.1f MiB before, %.1f MiB with %d half-open connections; %d goroutines before, %d with",
				float64(before.heap)/(1<<20), float64(during.heap)/(1<<20), n, before.goroutines, during.goroutines)
			if grown := int64(during.heap) - int64(before.heap); grown > maxGrown {
				t.Errorf("%d connections cost %d bytes, want at most 48 MiB", n, grown)
			}
			// A stranger's connection on the sync port has three goroutines.
			if grown := during.goroutines - before.goroutines; grown > 4*earlyConns {
				t.Errorf("%d connections cost %d goroutines, want at most %d", n, grown, 4*earlyConns)
			}
		})
	}
}

// Garbage on all ports, whole frames and datagrams of it: nothing grows, and
// the cluster does not notice.
func TestGarbageOnEveryPort(t *testing.T) {
	l := newLab(t)
	ns := l.cluster(2)
	a, b := ns[0], ns[1]
	l.equal(a, b)
	l.allAlive(a, b)
	before := costNow()
	rng := newGarbage()
	for i := range 2000 {
		throw(t, "udp", netip.AddrPortFrom(a.addr, DefaultGossipPort), rng.some(1400))
		if i%20 == 0 {
			throw(t, "tcp", netip.AddrPortFrom(a.addr, DefaultGossipPort), rng.some(64<<10))
			throw(t, "tcp", netip.AddrPortFrom(a.addr, DefaultSyncPort), rng.some(64<<10))
		}
	}
	a.write(name("after-the-storm"))
	l.equal(a, b)
	l.allAlive(a, b)
	eventually(t, "no connection is left", func() bool { return a.early.held() == 0 })
	after := costNow()
	t.Logf("heap and stacks %.1f MiB before, %.1f MiB after", float64(before.heap)/(1<<20), float64(after.heap)/(1<<20))
	if grown := int64(after.heap) - int64(before.heap); grown > maxGrown {
		t.Errorf("garbage cost %d bytes for good", grown)
	}
}
