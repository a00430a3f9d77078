package ingress

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"nodenet/internal/health"
)

// conns limits the connections of all ports, by their number and by the memory that they take.
//
// A client decides how much memory its connection takes. If the daemon ran out of memory, DNS and routes would end
// with it. So the server watches its memory and closes connections in time, like the overload manager of Envoy.
// It begins with the client that has the most, and with the connections that have stalled longest, or else the newest.
type conns struct {
	slots     chan struct{}  // one for each connection
	balancers []netip.Prefix // each stands for many clients
	proxies   []netip.Prefix // so do these
	memory    uint64         // that the process may have, in bytes
	used      func() uint64  // of it, with garbage
	congested func() bool    // the kernel is short of memory for sockets
	log       *slog.Logger
	pause     atomic.Pointer[chan struct{}] // while memory is freed; see await

	mu       sync.Mutex
	open     map[*client]bool
	count    map[netip.Prefix]int // of open, by client; without balancers
	crowds   int                  // clients that have more than a few
	accepted uint64
	share    int       // the most connections that a client may have
	shareEnd time.Time // until when share applies
	watching bool      // a timer will call watch
	sweeping bool      // a timer will call sweep
	searched time.Time // when no stalled connection was found for a slot
	lack     string    // why connections were closed last
	lackAt   time.Time // when that was logged
}

const (
	// few is a number of connections that any client may have, and that cannot take much memory.
	few = 100
	// Clients with up to the usual number of connections are treated alike. A browser has six.
	usual = 10
	// shareFor is how long a client that has lost connections cannot open them again.
	shareFor = 10 * time.Second
	// watchEvery is the time between two looks at the memory. A core fills some ten megabytes in it.
	watchEvery = 50 * time.Millisecond
	// searchEvery is the time between two searches for stalled connections while a shortage lasts.
	searchEvery = time.Second
)

func newConns(o Options) *conns {
	cs := &conns{slots: make(chan struct{}, connLimit()), balancers: o.Balancers, proxies: o.TrustedProxies,
		memory: memoryLimit("/"), used: memoryUsed, log: o.Logger, open: map[*client]bool{},
		count: map[netip.Prefix]int{}}
	cs.congested = func() bool { return socketsCongested("/", cs.memory) }
	return cs
}

// add counts a connection whose slot is taken. It returns nil if the client has its share already.
func (cs *conns) add(conn net.Conn) *client {
	from := clientOf(conn.RemoteAddr().String())
	c := &client{Conn: conn, conns: cs, balancer: within(cs.balancers, from)}
	if c.lasts, c.end = context.WithCancel(context.Background()); !c.balancer && !within(cs.proxies, from) {
		c.site = siteOf(from)
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.count[c.site] >= cs.share && time.Now().Before(cs.shareEnd) {
		return nil
	}
	cs.tally(c.site, 1)
	cs.accepted++
	c.number, cs.open[c] = cs.accepted, true
	cs.watchLater()
	cs.sweepLater()
	return c
}

// release frees the slot of a connection, if it still has one.
func (cs *conns) release(c *client) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.open[c] {
		delete(cs.open, c)
		cs.tally(c.site, -1)
		<-cs.slots
	}
}

// has reports whether a connection still has its slot.
func (cs *conns) has(c *client) bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return cs.open[c]
}

// tally counts one connection more or less. It is called with mu held.
func (cs *conns) tally(site netip.Prefix, n int) {
	if !site.IsValid() {
		return
	}
	was := cs.count[site]
	if cs.count[site] = was + n; was+n == 0 {
		delete(cs.count, site)
	}
	if min(was, was+n) == few {
		cs.crowds += n
	}
}

// await returns when memory is not being freed, or when done is closed.
func (cs *conns) await(done <-chan struct{}) {
	if pause := cs.pause.Load(); pause != nil {
		select {
		case <-*pause:
		case <-done:
		}
	}
}

// watchLater is called with mu held.
func (cs *conns) watchLater() {
	if !cs.watching && len(cs.open) > few {
		cs.watching = true
		time.AfterFunc(watchEvery, cs.watch)
	}
}

// watch acts when half of the memory is in use.
func (cs *conns) watch() {
	if cs.used() > cs.memory/2 {
		cs.free()
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.watching = false
	cs.watchLater()
}

// free closes connections until a third of the memory is in use, without garbage. Clients cannot fill it meanwhile.
func (cs *conns) free() {
	pause := make(chan struct{})
	cs.pause.Store(&pause)
	defer func() { cs.pause.Store(nil); close(pause) }()
	for {
		runtime.GC()
		used, want := cs.used(), cs.memory/3
		if used <= want {
			return
		}
		percent := max(5, int(100*(used-want)/used))
		if !cs.shed(percent, 0, fmt.Sprintf("a third of %d MiB of memory was in use", cs.memory>>20)) {
			return
		}
		time.Sleep(watchEvery) // their goroutines end
	}
}

// sweepLater is called with mu held.
func (cs *conns) sweepLater() {
	if !cs.sweeping && len(cs.open) > usual {
		cs.sweeping = true
		time.AfterFunc(searchEvery, cs.sweep)
	}
}

// sweep closes a tenth of the stalled connections if the kernel is short of memory for sockets. Each of them may hold
// megabytes there, in its own socket and in that of its backend.
func (cs *conns) sweep() {
	if cs.congested() {
		list := cs.stalled()
		cs.drop(list[:(len(list)+9)/10], "socket buffers were short of memory")
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.sweeping = false
	cs.sweepLater()
}

// shed closes at most a percentage of the connections, and reports whether it closed any. It leaves spare connections
// to each client unless they have stalled, and a few to all together.
func (cs *conns) shed(percent, spare int, why string) bool {
	cs.mu.Lock()
	list := cs.ranked(spare)
	list = list[:max(0, min(len(list), len(cs.open)*percent/100, len(cs.open)-few))]
	if len(list) > 0 {
		cs.share = max(list[len(list)-1].older, spare)
		cs.shareEnd = time.Now().Add(shareFor)
	}
	cs.mu.Unlock()
	cs.drop(list, why)
	return len(list) > 0
}

// drop closes connections, and notes the reason.
func (cs *conns) drop(list []candidate, why string) {
	if len(list) == 0 {
		return
	}
	cs.mu.Lock()
	cs.note(list[0].client, why)
	cs.mu.Unlock()
	for _, c := range list {
		c.abort()
	}
}

// candidate is a connection that may be closed.
type candidate struct {
	*client
	older int           // connections of its client that are closed after it, but at least the usual number
	pause time.Duration // for which it has stalled; 0: it has not
}

// ranked lists connections in the order in which they are closed: the 900th of a client comes before the 800th of
// any client. Otherwise the longest pause comes first, and then the newest connection. The first spare of each client
// are left out, unless they have stalled. It is called with mu held.
func (cs *conns) ranked(spare int) (list []candidate) {
	now := time.Now()
	all := make([]candidate, 0, len(cs.open))
	for c := range cs.open {
		all = append(all, candidate{client: c, pause: c.stalled(now)})
	}
	keptLonger := func(a, b candidate) int {
		return cmp.Or(cmp.Compare(a.pause, b.pause), cmp.Compare(a.number, b.number))
	}
	slices.SortFunc(all, keptLonger)
	seen := map[netip.Prefix]int{}
	for _, c := range all {
		if seen[c.site] >= spare || c.pause > 0 {
			c.older = max(seen[c.site], usual)
			list = append(list, c)
		}
		if c.site.IsValid() {
			seen[c.site]++
		}
	}
	slices.SortFunc(list, func(a, b candidate) int { return cmp.Or(b.older-a.older, keptLonger(b, a)) })
	return list
}

// stalled lists the stalled connections in the order in which they are closed.
func (cs *conns) stalled() []candidate {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return cs.ranked(math.MaxInt)
}

// note tells why connections are closed, the first of which is c. It is called with mu held.
func (cs *conns) note(c *client, why string) {
	if time.Since(cs.lackAt) <= lackFor {
		return
	}
	cs.lack, cs.lackAt = fmt.Sprintf("%s, so some of %d connections were closed", why, len(cs.open)), time.Now()
	if n := cs.count[c.site]; n > few {
		cs.lack += fmt.Sprintf(": %s had %d", clientOf(c.RemoteAddr().String()), n)
	}
	cs.log.Warn("too many web connections", "err", cs.lack, "fix", fixLack)
}

// lackFor is how long the status shows that connections were closed.
const lackFor = time.Minute

const fixLack = "block attackers in the firewall, or share the load among more nodes"

var connectionLimit = health.Warning("ingress-limit")

// report adds to a status why connections were closed a moment ago.
func (cs *conns) report(st *health.Report) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if time.Since(cs.lackAt) <= lackFor {
		st.Add(connectionLimit, "", cs.lack, fixLack)
	}
}

// limited is a listener whose connections are counted.
type limited struct {
	net.Listener
	conns *conns
	done  chan struct{}
	close func() error
}

func (cs *conns) limit(ln net.Listener) net.Listener {
	l := &limited{Listener: ln, conns: cs, done: make(chan struct{})}
	l.close = sync.OnceValue(func() error { close(l.done); return ln.Close() })
	return l
}

// Accept implements net.Listener. While all slots are taken, no client has more than a few and none has stalled, new
// connections wait.
func (l *limited) Accept() (net.Conn, error) {
	for cs := l.conns; ; {
		if !cs.takeSlot(l.done) {
			return nil, net.ErrClosed
		}
		conn, err := l.Listener.Accept()
		if err != nil {
			<-cs.slots
			return nil, err
		}
		cs.await(l.done) // the newest are closed first, and would shield those that hold the memory
		if c := cs.add(conn); c != nil {
			return c, nil
		}
		conn.Close()
		<-cs.slots
	}
}

// Close implements net.Listener.
func (l *limited) Close() error { return l.close() }

// takeSlot waits for a slot, and closes connections to get one. It reports false if done is closed first.
func (cs *conns) takeSlot(done <-chan struct{}) bool {
	for {
		select {
		case cs.slots <- struct{}{}:
			return true
		default:
		}
		cs.makeRoom()
		select {
		case cs.slots <- struct{}{}:
			return true
		case <-time.After(searchEvery):
		case <-done:
			return false
		}
	}
}

// makeRoom closes connections if all slots are taken: those of a client with more than a few, and stalled ones.
func (cs *conns) makeRoom() {
	cs.mu.Lock()
	due := len(cs.slots) == cap(cs.slots) && (cs.crowds > 0 || time.Since(cs.searched) >= searchEvery)
	cs.mu.Unlock()
	if due && !cs.shed(1, few, "the ingress ran out of file descriptors") {
		cs.mu.Lock()
		defer cs.mu.Unlock()
		cs.searched = time.Now()
	}
}
