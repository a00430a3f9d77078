package forward

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin/packed"
)

const (
	dotConns = 4  // to one address, as RFC 7858 section 3.4 asks for few
	dotShare = 32 // queries on each connection until another one is opened
	// dotSilence is how long a connection may owe a response until new queries prefer another. Some servers work
	// through a connection's queries in order.
	dotSilence = 300 * time.Millisecond
)

var (
	errStalled = errors.New("the connection does not respond")
	errIdle    = errors.New("the connection is no longer needed")
)

// dot is the client of an upstream for DNS over TLS. Queries share its connections, and responses may come in any
// order (RFC 7858 section 3.3).
type dot struct {
	up *upstream

	mu    sync.Mutex
	conns []*dotConn // that take queries
}

// dotConn is one connection, from before its handshake.
type dotConn struct {
	life  context.Context // its cause is why the connection has ended
	end   context.CancelCauseFunc
	ready chan struct{} // closed when conn is set
	conn  *wire.Conn

	// Below is guarded by dot.mu.
	waiting   map[uint16]chan []byte // by ID
	lastID    uint16
	responses int
	active    time.Time // of the last response, or when it last became busy or idle
}

// dotQuery is one query on a connection.
type dotQuery struct {
	*dotConn
	id       uint16
	response chan []byte
	before   int // the connection's responses when it began
}

func (d *dot) exchange(ctx context.Context, m *wire.Msg) (*wire.Msg, error) {
	query, err := m.Pack()
	if err != nil {
		return nil, err
	}
	msg, err := d.roundTrip(ctx, query)
	if err != nil {
		return nil, err
	}
	r := new(wire.Msg)
	err = r.Unpack(msg)
	r.Id = m.Id
	return r, err
}

// roundTrip sends a packed query, and sends it again if a connection that had worked ends first. It overwrites the ID.
func (d *dot) roundTrip(ctx context.Context, query []byte) ([]byte, error) {
	for {
		q := d.begin()
		binary.BigEndian.PutUint16(query, q.id)
		msg, err := d.await(ctx, q, query)
		worked := d.finish(q, errors.Is(ctx.Err(), context.DeadlineExceeded))
		if err == nil || !worked || q.life.Err() == nil || ctx.Err() != nil {
			return msg, err
		}
	}
}

// begin takes a place on the connection with the fewest queries, or on a new one.
func (d *dot) begin() dotQuery {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.dropUnused()
	load := func(c *dotConn) int {
		if c.responses > 0 && len(c.waiting) > 0 && time.Since(c.active) > dotSilence {
			return len(c.waiting) + dotShare
		}
		return len(c.waiting)
	}
	var c *dotConn
	if len(d.conns) > 0 {
		c = slices.MinFunc(d.conns, func(a, b *dotConn) int { return load(a) - load(b) })
	}
	if c == nil || load(c) >= dotShare && len(d.conns) < dotConns {
		c = d.open()
	}
	if len(c.waiting) == 0 {
		c.active = time.Now()
	}
	c.lastID++
	for c.waiting[c.lastID] != nil {
		c.lastID++
	}
	q := dotQuery{dotConn: c, id: c.lastID, response: make(chan []byte, 1), before: c.responses}
	c.waiting[q.id] = q.response
	return q
}

// open begins a connection. Callers hold mu.
func (d *dot) open() *dotConn {
	c := &dotConn{ready: make(chan struct{}), waiting: map[uint16]chan []byte{}}
	c.life, c.end = context.WithCancelCause(context.Background())
	d.conns = append(d.conns, c)
	go func() { c.end(d.run(c)) }()
	return c
}

// run connects, and passes on the responses until the connection ends.
func (d *dot) run(c *dotConn) error {
	limited, cancel := context.WithTimeout(c.life, forwardTimeout)
	conn, err := d.up.connect(limited)
	cancel()
	if err != nil {
		return err
	}
	context.AfterFunc(c.life, func() { conn.Close() })
	c.conn = &wire.Conn{Conn: conn}
	close(c.ready)
	for {
		msg, err := c.conn.ReadMsgHeader(nil)
		if err != nil {
			return d.failure(err)
		}
		d.mu.Lock()
		to := c.waiting[binary.BigEndian.Uint16(msg[:packed.HeaderLen])]
		c.responses++
		c.active = time.Now()
		d.mu.Unlock()
		select {
		case to <- msg:
		default: // its query has given up
		}
	}
}

func (d *dot) failure(err error) error { return fmt.Errorf("exchange with %s: %w", d.up, err) }

// await sends a query and returns its response. It ends a used connection that has gone silent: see dohStall.
func (d *dot) await(ctx context.Context, q dotQuery, query []byte) ([]byte, error) {
	var stalled <-chan time.Time
	if q.before > 0 {
		stalled = time.After(max(dohStall, 4*time.Duration(d.up.rtt.Load())))
	}
	for ready := q.ready; ; {
		select {
		case <-ready:
			ready = nil
			d.send(q.dotConn, query)
		case <-stalled:
			if d.isSilent(q) {
				q.end(d.failure(errStalled))
			}
		case msg := <-q.response:
			if !matchesQuery(query, msg) {
				return nil, d.failure(errors.New("the response does not match the query"))
			}
			return msg, nil
		case <-q.life.Done():
			if len(q.response) == 0 { // a server may close right after its response
				return nil, context.Cause(q.life)
			}
		case <-ctx.Done():
			return nil, d.failure(context.Cause(ctx))
		}
	}
}

func (d *dot) send(c *dotConn, query []byte) {
	if _, err := c.conn.Write(query); err == nil {
		return
	}
	// A server that limits the queries of a connection has sent its last responses. run reads them, and then fails.
	_ = c.conn.SetReadDeadline(time.Now().Add(dotSilence))
	d.mu.Lock()
	defer d.mu.Unlock()
	d.remove(c)
}

// remove keeps new queries from a connection. Callers hold mu.
func (d *dot) remove(c *dotConn) {
	d.conns = slices.DeleteFunc(d.conns, func(other *dotConn) bool { return other == c })
}

func (d *dot) isSilent(q dotQuery) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return q.responses == q.before
}

// finish gives up the place of a query, and reports whether its connection has ever responded. One that was silent
// until the query timed out takes no more.
func (d *dot) finish(q dotQuery, timedOut bool) (worked bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(q.waiting, q.id)
	if timedOut && q.responses == q.before {
		d.remove(q.dotConn)
	}
	if len(q.waiting) == 0 {
		q.active = time.Now()
		if !slices.Contains(d.conns, q.dotConn) {
			q.end(errIdle)
		}
		d.dropUnused()
	}
	return q.responses > 0
}

// closeIdle closes the connections that have been idle for too long. d may be nil.
func (d *dot) closeIdle() {
	if d == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.dropUnused()
}

// dropUnused forgets ended connections, and ends expired ones. Callers hold mu.
func (d *dot) dropUnused() {
	d.conns = slices.DeleteFunc(d.conns, func(c *dotConn) bool {
		if len(c.waiting) == 0 && (d.up.retired.Load() || time.Since(c.active) >= d.up.expire) {
			c.end(errIdle)
		}
		return c.life.Err() != nil
	})
}
