package dhcp6

import (
	"context"
	"log/slog"
	"maps"
	"net"
	"sync"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv6"
	"github.com/mdlayher/packet"
	"golang.org/x/time/rate"
)

const (
	limitRate  = 10 // requests a second for one machine
	limitBurst = 20
	// requestTimeout bounds the wait for the disk and the source guard.
	requestTimeout = 10 * time.Second
	// quarantine is the time without answers after a machine found its address in use. It has no other one, and
	// would ask again at once.
	quarantine = time.Minute
	maxEarly   = 256 // requests that wait for an IPv4 lease
	keepEarly  = 10 * time.Minute
)

// bridge serves one device while its socket is open.
type bridge struct {
	opt  *Options
	log  *slog.Logger
	conn net.PacketConn
	work sync.WaitGroup // the reader, and requests in work

	mu      sync.Mutex
	ifi     *net.Interface
	scope   *Scope
	clients map[MAC]*client
	early   map[MAC]early
	ended   bool // the socket has failed or is closed
}

// client is a machine that is served.
type client struct {
	Machine
	due      time.Time     // of the next advertisement
	pause    time.Duration // before it
	limit    *rate.Limiter
	busy     bool // a request is in work
	declined time.Time
	err      error // why its last request failed
}

// early is the last request of a machine without an IPv4 lease. It is answered when the lease is there: the
// machine doubles its pauses, up to an hour.
type early struct {
	request
	first, last time.Time
}

func newBridge(o *Options, s *Scope, ifi *net.Interface, conn net.PacketConn) *bridge {
	return &bridge{opt: o, log: o.Logger.With("network", s.Network), conn: conn, ifi: ifi, scope: s,
		clients: map[MAC]*client{}, early: map[MAC]early{}}
}

// update takes a scope, and sends the advertisements that are due. It returns the time until the next one.
func (b *bridge) update(ctx context.Context, s *Scope, ifi *net.Interface) (again time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	changed := s.MTU != b.scope.MTU || s.Router != b.scope.Router || ifi.HardwareAddr.String() != b.ifi.HardwareAddr.String()
	b.scope, b.ifi = s, ifi
	maps.DeleteFunc(b.clients, func(mac MAC, _ *client) bool { return !s.Machines[mac].served() })
	maps.DeleteFunc(b.early, func(_ MAC, e early) bool { return now.Sub(e.last) > keepEarly })
	again = advertisements.Most
	for mac, m := range s.Machines {
		if !m.served() {
			continue
		}
		c := b.clients[mac]
		if c == nil || c.Machine != m {
			c = &client{Machine: m, limit: rate.NewLimiter(limitRate, limitBurst)}
			b.clients[mac] = c
		}
		if changed || !now.Before(c.due) {
			b.advertise(mac, m, lifetime)
			c.pause = advertisements.Next(c.pause)
			c.due = now.Add(c.pause)
		}
		again = min(again, c.due.Sub(now))
		if e, ok := b.early[mac]; ok {
			delete(b.early, mac)
			b.begin(ctx, c, e.request)
		}
	}
	return max(again, advertisements.First)
}

// withdraw tells all machines that this node is no longer their router.
func (b *bridge) withdraw() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for mac, c := range b.clients {
		b.advertise(mac, c.Machine, 0)
	}
	clear(b.clients)
}

// advertise sends a router advertisement. The caller holds b.mu.
func (b *bridge) advertise(to MAC, m Machine, valid time.Duration) {
	p, err := advertisement(b.scope, m, b.ifi.HardwareAddr, valid)
	if err != nil {
		b.log.Warn("router advertisement not sent", "mac", to, "err", err)
		return
	}
	b.send(to, p)
}

func (b *bridge) send(to MAC, p []byte) {
	// The socket's buffer fills when a paused VM does not read its tap. Waiting would hold up all others.
	_ = b.conn.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
	if _, err := b.conn.WriteTo(p, &packet.Addr{HardwareAddr: to[:]}); err != nil {
		b.log.Debug("dhcpv6 packet not sent", "mac", to, "err", err)
	}
}

// close ends the socket, and waits for the reader and the requests in work.
func (b *bridge) close() {
	_ = b.conn.Close()
	b.work.Wait()
}

// receive reads until the socket fails: ENETDOWN means that the device is down or gone.
func (b *bridge) receive(ctx context.Context) {
	defer func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.ended = true
	}()
	buf := make([]byte, 1500)
	for {
		n, from, err := b.conn.ReadFrom(buf)
		if err != nil {
			return
		}
		if r, ok := parseRequest(buf[:n], from.(*packet.Addr).HardwareAddr); ok {
			b.take(ctx, r)
		}
	}
}

// take deals with a request without waiting.
func (b *bridge) take(ctx context.Context, r request) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch c := b.clients[r.mac]; {
	case c == nil:
		b.keep(r)
	case !c.limit.Allow():
	case r.payload == nil:
		b.advertise(r.mac, c.Machine, lifetime)
	default:
		b.begin(ctx, c, r)
	}
}

// keep remembers the request of a machine that may get its lease here soon. The caller holds b.mu.
func (b *bridge) keep(r request) {
	if r.payload == nil {
		return // an advertisement follows each new lease
	}
	e, known := b.early[r.mac]
	switch t := dhcpv6.MessageType(r.payload[0]); {
	case t != dhcpv6.MessageTypeSolicit && t != dhcpv6.MessageTypeConfirm && t != dhcpv6.MessageTypeRebind:
		delete(b.early, r.mac) // another server has answered
	case known || len(b.early) < maxEarly:
		if e.request, e.last = r, time.Now(); !known {
			e.first = e.last
		}
		b.early[r.mac] = e
	}
}

// begin starts to answer a request, unless one of the same machine is in work. The caller holds b.mu.
func (b *bridge) begin(ctx context.Context, c *client, r request) {
	if c.busy || time.Since(c.declined) < quarantine {
		return
	}
	c.busy = true
	s := b.scope
	b.work.Go(func() {
		var reply []byte
		var did effect
		var err error
		b.opt.Part.Do(func() { reply, did, err = b.answer(ctx, s, c.Machine, r) })
		b.mu.Lock()
		defer b.mu.Unlock()
		if err != nil && c.err == nil && ctx.Err() == nil {
			b.log.Warn("dhcpv6 request not answered", "mac", r.mac, "err", err)
		}
		if did == decline {
			c.declined = time.Now()
		}
		if c.busy = false; did != noEffect {
			c.err = err
		}
		if reply != nil { // only now, or the machine's next request could find it busy
			b.send(r.mac, reply)
		}
	})
}

// answer records the effect of a request, and returns the packet of the reply; nil: there is none.
func (b *bridge) answer(ctx context.Context, s *Scope, m Machine, r request) ([]byte, effect, error) {
	q, err := dhcpv6.MessageFromBytes(r.payload)
	if err != nil {
		b.log.Debug("dhcpv6 request is malformed", "mac", r.mac, "err", err)
		return nil, noEffect, nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	reply, does := handle(s, m, q)
	b.log.Debug("dhcpv6", "mac", r.mac, "type", q.MessageType, "addr", m.Addr, "answered", reply != nil)
	switch does {
	case bind:
		err = b.opt.Leases.Bind(ctx, s.Network, r.mac, m, time.Now().Add(s.LeaseTime))
	case release, decline:
		err = b.opt.Leases.Unbind(ctx, s.Network, r.mac, m)
	}
	if reply == nil || err != nil {
		return nil, does, err
	}
	return udpPacket(s.Source, r.src, reply.ToBytes()), does, nil
}
