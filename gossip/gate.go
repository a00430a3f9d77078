package gossip

import (
	"cmp"
	"errors"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"nodenet/internal/state"
)

const (
	// earlyConns bounds connections to the sync port that have not proved
	// anything yet; so many again are for addresses of known nodes alone.
	earlyConns = 256
	// memberConns bounds streams to the membership's port likewise.
	memberConns = 64
	// evictedConns bounds the evicted connections of a room whose goroutines have not ended yet.
	// A flood can be accepted faster than they end.
	evictedConns = 64
	// perSource bounds those of one source: an address, of IPv6 a /64.
	perSource = 16
	// minStay is how long a connection may be silent before it can be given up
	// for another source's. Its own source has no such patience: a peer sends its
	// first bytes at once, and only idle connections have yet to do so.
	minStay = 250 * time.Millisecond
	// spokenStay is how long one that has sent something may take: a TLS handshake
	// with a busy machine.
	spokenStay = time.Second

	// Limits for one stream to memberlist. A push/pull of 1000 nodes has about 200 kB;
	// a stranger can use no more memory than that of a large cluster.
	memberBytes      = 16 << 20
	memberBytesEarly = 1 << 20
)

// gate bounds what connections cost before their other side has proved to be
// of the cluster. Addresses of known nodes have room of their own, so that no
// flood of strangers keeps a peer out. When the room is full, a newcomer takes
// the place of the oldest connection of the source that has most: a flood gets
// its share and not more. A source that has its share, and strangers with one
// connection each, can replace a connection that has taken too long: idle ones
// keep nobody out, not even the node whose address they come from.
// It is safe for concurrent use.
type gate struct {
	limit int
	known func(netip.Addr) bool // nil: nobody is

	mu        sync.Mutex
	strangers room
	peers     room
	members   room
}

// room is one half of a gate's places.
type room struct {
	passes   map[*pass]struct{}
	bySource map[any]int
	evicted  int // passes that lost their place, and are not done yet
}

// pass is a place in a gate, held by one connection.
type pass struct {
	gate    *gate
	room    *room
	source  any // netip.Addr, or state.NodeID of a member
	conn    net.Conn
	since   time.Time
	trusted bool        // by its address
	greeted bool        // its ClientHello has come
	evicted bool        // it counts in room.evicted
	spoken  atomic.Bool // something was received
	gone    atomic.Bool
}

func newGate(limit int, known func(netip.Addr) bool) *gate {
	return &gate{limit: limit, known: known, strangers: newRoom(), peers: newRoom(), members: newRoom()}
}

func newRoom() room { return room{passes: map[*pass]struct{}{}, bySource: map[any]int{}} }

// sourceOf is what counts as one source.
func sourceOf(a netip.Addr) netip.Addr {
	if a = a.Unmap(); a.Is6() {
		if p, err := a.WithZone("").Prefix(64); err == nil {
			return p.Addr()
		}
	}
	return a
}

// admit gives a connection a place, or nil: there is none for it.
func (g *gate) admit(c net.Conn, remote netip.Addr) *pass {
	p := &pass{gate: g, source: sourceOf(remote), conn: c, since: time.Now()}
	p.trusted = g.known != nil && g.known(remote)
	g.mu.Lock()
	defer g.mu.Unlock()
	p.room = &g.strangers
	if p.trusted {
		p.room = &g.peers
	}
	r := p.room
	if r.evicted >= evictedConns {
		return nil
	}
	shared := r.bySource[p.source] >= perSource
	if shared || len(r.passes) >= g.limit {
		out := r.victim(p, shared)
		if out == nil {
			return nil
		}
		r.evict(out)
	}
	r.add(p)
	return p
}

// greet takes in who a connection's ClientHello names; "": not a member. A member's
// connection moves to a room that is for members alone. Half of what a source has is for
// connections that have not said anything yet: so whoever shares its address with a flood
// gets as far as this. It reports whether the connection may go on.
func (p *pass) greet(member state.NodeID) bool {
	p.gate.mu.Lock()
	defer p.gate.mu.Unlock()
	if p.gone.Load() {
		return false
	}
	r, most := p.room, perSource/2
	if member != "" {
		r.remove(p)
		r, most = &p.gate.members, perSource
		p.room, p.source = r, member
		// Whoever has the secret can make up members without end.
		if len(r.passes) >= p.gate.limit {
			out := cmp.Or(r.greedy(p), r.overdue(p, minStay, func(*pass) bool { return true }))
			if out == nil {
				p.gone.Store(true)
				return false
			}
			r.evict(out)
		}
	}
	p.greeted = true
	same := func(o *pass) bool { return o != p && o.greeted && o.source == p.source }
	n := 0
	for o := range r.passes {
		if same(o) {
			n++
		}
	}
	if member != "" {
		r.add(p)
	}
	if n < most {
		return true
	}
	out := r.overdue(p, 0, same)
	if out == nil {
		return false
	}
	r.evict(out)
	return true
}

// victim picks the connection that makes place for a newcomer, or nil; shared
// says that its source has its share already.
func (r *room) victim(p *pass, shared bool) *pass {
	if shared {
		return r.overdue(p, 0, func(o *pass) bool { return o.source == p.source })
	}
	if out := r.greedy(p); out != nil || p.trusted {
		// Peers with one connection each may all be slow, after a restart of this
		// node: they wait for one another.
		return out
	}
	return r.overdue(p, minStay, func(*pass) bool { return true })
}

// greedy picks the oldest connection of the source that has most, if that is
// more than the newcomer's will have; or nil.
func (r *room) greedy(p *pass) (out *pass) {
	most := r.bySource[p.source] + 1
	for o := range r.passes {
		n := r.bySource[o.source]
		switch {
		case n > most, n == most && out == nil, n == most && o.since.Before(out.since):
			most, out = n, o
		}
	}
	if most <= 1 {
		return nil
	}
	return out
}

// overdue picks the oldest connection that has been silent for some time or,
// without one, the oldest that has spoken and taken too long; or nil.
func (r *room) overdue(p *pass, silent time.Duration, among func(*pass) bool) *pass {
	var mute, slow *pass
	for o := range r.passes {
		age := p.since.Sub(o.since)
		switch {
		case !among(o):
		case o.spoken.Load():
			if age >= spokenStay && (slow == nil || o.since.Before(slow.since)) {
				slow = o
			}
		case age >= silent && (mute == nil || o.since.Before(mute.since)):
			mute = o
		}
	}
	return cmp.Or(mute, slow)
}

// evict takes a connection's place, and closes it.
func (r *room) evict(p *pass) {
	r.drop(p)
	p.evicted = true
	r.evicted++
	_ = p.conn.Close()
}

func (r *room) drop(p *pass) {
	if !p.gone.Swap(true) {
		r.remove(p)
	}
}

func (r *room) add(p *pass) {
	r.passes[p] = struct{}{}
	r.bySource[p.source]++
}

func (r *room) remove(p *pass) {
	delete(r.passes, p)
	if r.bySource[p.source]--; r.bySource[p.source] <= 0 {
		delete(r.bySource, p.source)
	}
}

// done gives the place back; it may be called again.
func (p *pass) done() {
	p.gate.mu.Lock()
	p.room.drop(p)
	if p.evicted {
		p.evicted = false
		p.room.evicted--
	}
	p.gate.mu.Unlock()
}

// heardConn notes on its pass that something was received.
type heardConn struct {
	net.Conn
	pass *pass
}

func (c *heardConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 && !c.pass.spoken.Load() {
		c.pass.spoken.Store(true)
	}
	return n, err
}

var errTooMuch = errors.New("more than one stream may carry")

// gatedConn is a connection that gives its place back when it is closed, and
// that may carry so many bytes in.
type gatedConn struct {
	heardConn
	left int
}

func (c *gatedConn) Read(b []byte) (int, error) {
	if c.left <= 0 {
		return 0, errTooMuch
	}
	if len(b) > c.left {
		b = b[:c.left]
	}
	n, err := c.heardConn.Read(b)
	c.left -= n
	return n, err
}

func (c *gatedConn) Close() error {
	c.pass.done()
	return c.Conn.Close()
}

// isKnown reports whether an address is that of a node that we know of, or
// would dial.
func (g *Gossip) isKnown(a netip.Addr) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.known[a.Unmap()]
}
