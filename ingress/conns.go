package ingress

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"time"

	"nodenet/ingress/http1"
	"nodenet/reconcile"
)

// conns limits the connections of all ports, by their number and by the memory that they take.
//
// What a connection costs depends on its client, and the kernel would end the whole daemon for lack of memory. So the
// server measures its memory and closes connections, like the overload manager of Envoy. The clients with the most
// connections lose them first, and their newest ones before those that have run for a while.
type conns struct {
	slots     chan struct{}  // one for each connection
	balancers []netip.Prefix // each stands for many clients
	memory    uint64         // that the process may have, in bytes
	used      func() uint64  // of it, with garbage
	log       *slog.Logger
	pause     sync.RWMutex // no connection is accepted while memory is short

	mu       sync.Mutex
	open     map[*client]bool
	count    map[netip.Prefix]int // of open, by client; without balancers
	crowds   int                  // clients that have more than a few
	accepted uint64
	watching bool      // a timer will call watch
	lack     string    // why connections were closed last
	lackAt   time.Time // when that was logged
}

const (
	// few is a number of connections that any client may have, and that cannot take much memory.
	few = 100
	// watchEvery is the time between two looks at the memory. A core fills some ten megabytes in it.
	watchEvery = 50 * time.Millisecond
)

func newConns(o Options) *conns {
	return &conns{slots: make(chan struct{}, connLimit()), balancers: o.Balancers, memory: memoryLimit("/"),
		used: memoryUsed, log: o.Logger, open: map[*client]bool{}, count: map[netip.Prefix]int{}}
}

// client is a connection that has a slot.
type client struct {
	*http1.Socket
	conns    *conns
	balancer bool
	site     netip.Prefix    // invalid for a balancer
	number   uint64          // in the order of arrival
	lasts    context.Context // until Close: a request that waits for its backend does not notice that otherwise
	end      context.CancelFunc
}

// add counts a connection whose slot is taken.
func (cs *conns) add(conn net.Conn) *client {
	from := clientOf(conn.RemoteAddr().String())
	c := &client{Socket: http1.NewSocket(conn), conns: cs, balancer: within(cs.balancers, from)}
	if c.lasts, c.end = context.WithCancel(context.Background()); !c.balancer {
		c.site = siteOf(from)
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.tally(c.site, 1)
	cs.accepted++
	c.number, cs.open[c] = cs.accepted, true
	cs.watchLater()
	return c
}

// Close implements net.Conn.
func (c *client) Close() error {
	err, cs := c.Socket.Close(), c.conns
	c.end()
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.open[c] {
		delete(cs.open, c)
		cs.tally(c.site, -1)
		<-cs.slots
	}
	return err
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

// watchLater is called with mu held.
func (cs *conns) watchLater() {
	if !cs.watching && len(cs.open) > few {
		cs.watching = true
		time.AfterFunc(watchEvery, cs.watch)
	}
}

// watch acts when half of the memory is in use. It then closes connections until a third is, without garbage.
func (cs *conns) watch() {
	if cs.used() > cs.memory/2 {
		cs.pause.Lock()
		for runtime.GC(); cs.used() > cs.memory/3; runtime.GC() {
			if !cs.shed(10, 0, fmt.Sprintf("a third of %d MiB of memory was in use", cs.memory>>20)) {
				break
			}
			time.Sleep(watchEvery) // their goroutines end
		}
		cs.pause.Unlock()
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.watching = false
	cs.watchLater()
}

// shed closes at most a percentage of the connections, and reports whether it closed any. It leaves spare connections
// to each client, and a few to all together.
func (cs *conns) shed(percent, spare int, why string) bool {
	cs.mu.Lock()
	list := cs.ranked(spare)
	list = list[:max(0, min(len(list), len(cs.open)*percent/100, len(cs.open)-few))]
	if len(list) > 0 && time.Since(cs.lackAt) > lackFor {
		cs.lack = fmt.Sprintf("%s, so connections were closed: %s had %d of %d", why,
			clientOf(list[0].RemoteAddr().String()), max(1, cs.count[list[0].site]), len(cs.open))
		cs.lackAt = time.Now()
		cs.log.Warn("too many web connections", "err", cs.lack, "fix", fixLack)
	}
	cs.mu.Unlock()
	for _, c := range list {
		c.Close()
	}
	return len(list) > 0
}

// ranked lists connections in the order in which they are closed: the 900th of a client comes before the 800th of
// any client. The first spare of each client are left out. It is called with mu held.
func (cs *conns) ranked(spare int) (list []*client) {
	older, seen := map[*client]int{}, map[netip.Prefix]int{}
	byAge := func(a, b *client) int { return cmp.Compare(a.number, b.number) }
	for _, c := range slices.SortedFunc(maps.Keys(cs.open), byAge) {
		if seen[c.site] >= spare {
			list, older[c] = append(list, c), seen[c.site]
		}
		if c.site.IsValid() {
			seen[c.site]++
		}
	}
	slices.SortFunc(list, func(a, b *client) int { return cmp.Or(cmp.Compare(older[b], older[a]), byAge(b, a)) })
	return list
}

// lackFor is how long the status shows that connections were closed.
const lackFor = time.Minute

const fixLack = "block that client in the firewall if it attacks, or else share the load among more servers"

// report adds to a status why connections were closed a moment ago.
func (cs *conns) report(st *reconcile.Status) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if time.Since(cs.lackAt) <= lackFor {
		st.Warnings, st.Detail, st.Fix = append(st.Warnings, cs.lack), st.Detail+"; "+cs.lack, cmp.Or(st.Fix, fixLack)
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

// Accept implements net.Listener. While all slots are taken and no client has more than a few, new connections wait.
func (l *limited) Accept() (net.Conn, error) {
	cs := l.conns
	if cs.crowded() {
		cs.shed(1, few, "all files for web requests were in use")
	}
	select {
	case cs.slots <- struct{}{}:
	case <-l.done:
		return nil, net.ErrClosed
	}
	c, err := l.Listener.Accept()
	if err != nil {
		<-cs.slots
		return nil, err
	}
	cs.pause.RLock()
	defer cs.pause.RUnlock()
	return cs.add(c), nil
}

// Close implements net.Listener.
func (l *limited) Close() error { return l.close() }

// crowded reports whether all slots are taken, and more than a few of them by one client.
func (cs *conns) crowded() bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return len(cs.slots) == cap(cs.slots) && cs.crowds > 0
}
