package forward

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	wire "github.com/miekg/dns"
	"github.com/prometheus/client_golang/prometheus"

	"nodenet/dns/plugin/packed"
)

// upstream is one server that queries are forwarded to. Safe for concurrent
// use.
type upstream struct {
	target
	expire time.Duration // of idle TCP connections
	dial   *dialOptions

	fails     atomic.Uint32              // in a row
	suspect   atomic.Bool                // a query has failed; probed until it answers
	silent    atomic.Bool                // no answer since the last probe was sent
	down      atomic.Bool                // more fails than allowed, the last of them a probe's
	looping   atomic.Bool                // it sends our queries back to us
	echo      atomic.Pointer[netip.Addr] // the client as which it last did so; nil: never
	returns   atomic.Bool                // it sends back the queries of its own zones that it cannot answer
	outOfDate atomic.Bool                // its last certificate has failed by its dates
	probing   atomic.Bool
	reason    atomic.Pointer[error] // why it is down
	recursion recursion
	rtt       atomic.Int64 // smoothed, nanoseconds; 0: not measured
	cookies   cookies
	edns      edns
	pool      pool // of UDP sockets
	doh       *doh // nil: another protocol
	dot       *dot // the same

	successes, nameErrors prometheus.Counter // see count

	idle    chan idleConn // TCP
	retired atomic.Bool   // no longer an upstream: keeps no connections
}

type idleConn struct {
	*wire.Conn
	since time.Time
}

// overdue is how long to wait for an answer until the datagram may be lost and is sent again: eight round trips,
// within reason.
func (u *upstream) overdue() time.Duration {
	rtt := cmp.Or(time.Duration(u.rtt.Load()), 100*time.Millisecond)
	return min(max(8*rtt, 300*time.Millisecond), cmp.Or(u.dial.readTimeout, longestWait), longestWait)
}

// exchange asks and waits until ctx ends. An upstream that refuses EDNS is asked again
// without.
func (u *upstream) exchange(ctx context.Context, m *wire.Msg, tcp bool) (*wire.Msg, error) {
	if u.edns.lacks() {
		m = withoutEDNS(m)
	}
	r, err := u.exchangeAs(ctx, m, tcp)
	if err != nil || !refused(m, r) {
		return r, err
	}
	again, err := u.exchangeAs(ctx, withoutEDNS(m), tcp)
	if err != nil || again.Rcode == r.Rcode {
		return r, nil // it was not that
	}
	u.edns.noteLack()
	return again, nil
}

// exchangeAs asks with or without EDNS, as the query is. An answer that came over UDP
// and is truncated is asked again over TCP.
func (u *upstream) exchangeAs(ctx context.Context, m *wire.Msg, tcp bool) (*wire.Msg, error) {
	start := time.Now()
	var (
		r   *wire.Msg
		err error
	)
	if !tcp && !u.secure {
		r, err = u.overUDP(ctx, m)
		if err == nil && (r.Rcode == wire.RcodeBadCookie || // the server's part is known now
			r.Rcode == wire.RcodeFormatError && u.cookies.refused()) {
			r, err = u.overUDP(ctx, m)
		}
		if err != nil || !r.Truncated && r.Rcode != wire.RcodeBadCookie {
			return r, err // the pool has measured
		}
	}
	switch {
	case u.doh != nil:
		r, err = u.doh.exchange(ctx, m)
	case u.dot != nil:
		r, err = u.dot.exchange(ctx, m)
	default:
		r, err = u.overTCP(ctx, m)
	}
	u.measure(time.Since(start), err)
	return r, err
}

// measure smooths the round trip time as TCP does (RFC 6298, alpha 1/8).
func (u *upstream) measure(d time.Duration, err error) {
	if err != nil {
		return
	}
	if old := u.rtt.Load(); old != 0 {
		d = time.Duration(old) + (d-time.Duration(old))/8
	}
	u.rtt.Store(int64(d))
}

// overUDP asks through the pool of sockets and waits until ctx ends. Equal
// questions of several clients are asked once.
func (u *upstream) overUDP(ctx context.Context, m *wire.Msg) (*wire.Msg, error) {
	w := &caller{done: make(chan result, 1)}
	f, s, err := u.ask(keyOf(m), w, nil, time.Now(), func() ([]byte, error) { return u.packQuery(m) })
	if err != nil {
		return nil, fmt.Errorf("send query to %s: %w", u.addr, err)
	}
	if s != nil {
		s.Flush()
	}
	select {
	case r := <-w.done:
		return r.msg, r.err
	case <-ctx.Done():
		u.cancel(f, w)
		return nil, fmt.Errorf("wait for response from %s: %w", u.addr, context.Cause(ctx))
	}
}

// keyOf is equal for queries of upstreamQuery that can share an answer. Queries with
// options, and probes, which have no EDNS, share with none.
func keyOf(m *wire.Msg) queryKey {
	opt := m.IsEdns0()
	if opt == nil || len(opt.Option) > 0 {
		return queryKey{}
	}
	q := m.Question[0]
	return queryKey{name: wire.CanonicalName(q.Name), qtype: q.Qtype, class: q.Qclass, do: opt.Do(),
		cd: m.CheckingDisabled, rd: m.RecursionDesired}
}

// packQuery packs a query; one with EDNS gets our cookie.
func (u *upstream) packQuery(m *wire.Msg) ([]byte, error) {
	b, err := m.Pack()
	if err != nil {
		return nil, err
	}
	if opt := m.IsEdns0(); opt != nil {
		b = u.cookies.put(b, wire.Len(opt)-packed.OPTLen)
	}
	if len(b) > maxQuery {
		return nil, errors.New("the query is too long for a datagram")
	}
	return b, nil
}

// caller is a goroutine that waits for an answer.
type caller struct{ done chan result }

type result struct {
	msg   *wire.Msg
	err   error
	run   int  // of a race
	known bool // the receive loop has counted it
}

func (c *caller) answered(a *arrival) {
	if a.err != nil {
		c.done <- result{err: a.err}
		return
	}
	// Others may have the same message, and records are shared by contract:
	// each unpacks its own.
	c.done <- result{msg: unpacked(a.msg)}
}

// expired implements waiter: the caller has a context.
func (c *caller) expired(time.Time) bool { return false }

// overTCP reuses an idle connection. If that one is dead, which only shows
// when it is used, a new one gets the query.
func (u *upstream) overTCP(ctx context.Context, m *wire.Msg) (*wire.Msg, error) {
	for {
		conn := u.reuse()
		reused := conn != nil
		if !reused {
			c, err := u.connect(ctx)
			if err != nil {
				return nil, err
			}
			conn = &wire.Conn{Conn: c}
		}
		r, err := u.once(ctx, conn, m)
		if err == nil {
			u.keep(idleConn{conn, time.Now()})
			return r, nil
		}
		conn.Close()
		if !reused || ctx.Err() != nil {
			return nil, fmt.Errorf("exchange with %s over tcp: %w", u.addr, cause(ctx, err))
		}
	}
}

func (u *upstream) once(ctx context.Context, conn *wire.Conn, m *wire.Msg) (*wire.Msg, error) {
	defer bound(ctx, conn)()
	query, err := m.Pack()
	if err == nil {
		_, err = conn.Write(query)
	}
	if err != nil {
		return nil, err
	}
	msg, err := conn.ReadMsgHeader(nil)
	if err != nil {
		return nil, err
	}
	if !matchesQuery(query, msg) {
		return nil, errors.New("the response does not match the query")
	}
	r := new(wire.Msg)
	return r, r.Unpack(msg)
}

// reuse returns an idle connection, or nil.
func (u *upstream) reuse() *wire.Conn {
	for {
		select {
		case c := <-u.idle:
			if !u.expired(c) {
				return c.Conn
			}
			c.Close()
		default:
			return nil
		}
	}
}

func (u *upstream) expired(c idleConn) bool {
	return u.retired.Load() || time.Since(c.since) > u.expire
}

// keep makes a connection idle, unless there are enough. The deadline of the last
// exchange is gone only if that took no error.
func (u *upstream) keep(c idleConn) {
	if !u.expired(c) && c.SetDeadline(time.Time{}) == nil {
		select {
		case u.idle <- c:
			if u.retired.Load() { // since the look before
				u.closeIdle()
			}
			return
		default:
		}
	}
	c.Close()
}

// closeIdle closes connections that have been idle for too long.
func (u *upstream) closeIdle() {
	u.dot.closeIdle()
	for range len(u.idle) {
		select {
		case c := <-u.idle:
			u.keep(c)
		default:
		}
	}
}

// retire closes all connections, and those in use when they are no longer needed.
func (u *upstream) retire() {
	u.retired.Store(true)
	u.pool.mu.Lock()
	u.pool.wake()
	u.pool.mu.Unlock()
	u.doh.closeRetired()
	u.closeIdle()
}

// bound ends the connection's waits when ctx ends. The returned function
// lifts that again.
func bound(ctx context.Context, conn net.Conn) (lift func()) {
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	return func() { stop() }
}

// cause prefers the reason why ctx ended over the i/o timeout it produced.
func cause(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}
