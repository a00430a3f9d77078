package neighbor

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/base/arp"
)

// ErrBudget is the error of a probe that was not sent, because the interface has sent too much.
var ErrBudget = errors.New("the interface has used up its budget of ARP packets")

// idleTime is for how long a Prober waits for late responses, and keeps its sockets.
const idleTime = 5 * time.Second

// Query asks for the host that has an address.
type Query struct {
	Target netip.Addr
	MAC    MAC        // of the target; zero: ask all hosts
	From   netip.Addr // invalid: the link's address on the target's LAN
	// Anonymous claims no address of this host (RFC 5227 §2.1.1). Any packet from the target is a response then.
	Anonymous bool
	Class     Class
}

// Response comes from the host that has an address.
type Response struct{ MAC MAC }

// Prober sends ARP requests and neighbour solicitations on one interface. Kernels respond to them even if they ignore
// pings, or their conntrack table is full. A packet socket leaves this host's neighbour table alone, and is open only
// while it is needed. A Prober is safe for concurrent use.
type Prober struct {
	Link   Link
	Budget *Budget
	Listen Listener // nil: ListenForResponses

	mu      sync.Mutex
	sockets map[uint16]Socket // by Ethernet type
	waiting map[netip.Addr]*Probe
	sweeper *time.Timer // nil: no socket is open
	used    time.Time
}

// Probe waits for the response to a query. Queries for one target share it until a response comes.
type Probe struct {
	anonymous bool
	sent      time.Time // guarded by the Prober's mutex
	answered  chan struct{}
	response  Response // valid once answered is closed
}

// Send sends one query. An error is one of this host, and says nothing about the target.
func (p *Prober) Send(q Query) (*Probe, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	socket, err := p.open(ProtoOf(q.Target))
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", p.Link.Name, err)
	}
	if !p.Budget.Take(p.Link.Index, q.Class) {
		return nil, ErrBudget
	}
	if err := socket.Send(p.request(q)); err != nil && !errors.Is(err, unix.ENOBUFS) { // that is a loss
		return nil, fmt.Errorf("ask on %s for %s: %w", p.Link.Name, q.Target, err)
	}
	probe := p.waiting[q.Target]
	if probe == nil {
		probe = &Probe{anonymous: q.Anonymous, answered: make(chan struct{})}
		p.waiting[q.Target] = probe
	}
	probe.sent = time.Now()
	return probe, nil
}

// Ask repeats a query at an interval until it gets a response; nil: it got none.
func (p *Prober) Ask(ctx context.Context, q Query, tries int, interval time.Duration) (*Response, error) {
	for range tries {
		probe, err := p.Send(q)
		if err != nil {
			return nil, err
		}
		if response, err := probe.Wait(ctx, interval); response != nil || err != nil {
			return response, err
		}
	}
	return nil, nil
}

// Close returns at once. The Prober can be used again.
func (p *Prober) Close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.close()
}

func (p *Prober) close() {
	for _, s := range p.sockets {
		go s.Close()
	}
	if p.sweeper != nil {
		p.sweeper.Stop()
	}
	p.sweeper = nil
	p.sockets = nil
	p.waiting = nil
}

func (p *Prober) request(q Query) Frame {
	own := q.From
	if !own.IsValid() {
		own = p.Link.AddrNear(q.Target)
	}
	if !own.IsValid() && q.Target.Is6() {
		own = p.Link.Local
	}
	switch {
	case q.Anonymous || !own.IsValid():
		return ConflictProbe(q.Target, p.Link.MAC)
	case q.Target.Is6() && q.MAC.Unicast():
		return solicitationTo(q.Target, p.Link.MAC, own, q.Target, q.MAC)
	case q.Target.Is6():
		return Solicitation(q.Target, p.Link.MAC, own)
	case q.MAC.Unicast():
		return ARPFrame(arp.Request(p.Link.MAC, own, q.Target), q.MAC)
	}
	return ARPFrame(arp.Request(p.Link.MAC, own, q.Target), Broadcast)
}

// open returns the socket for an Ethernet type. p.mu is held.
func (p *Prober) open(proto uint16) (Socket, error) {
	p.used = time.Now()
	if socket := p.sockets[proto]; socket != nil {
		return socket, nil
	}
	listen := p.Listen
	if listen == nil {
		listen = ListenForResponses
	}
	var socket Socket
	socket, err := listen(p.Link, proto, func(f Frame, err error) {
		p.mu.Lock()
		defer p.mu.Unlock()
		switch {
		case p.sockets[proto] != socket: // it was closed
		case err != nil:
			p.close()
		default:
			p.receive(&f)
		}
	})
	if err != nil {
		return nil, err
	}
	if p.sweeper == nil {
		p.sockets = map[uint16]Socket{}
		p.waiting = map[netip.Addr]*Probe{}
		p.sweeper = time.AfterFunc(idleTime, p.sweep)
	}
	p.sockets[proto] = socket
	return socket, nil
}

// receive completes the probe that a frame responds to. p.mu is held.
func (p *Prober) receive(f *Frame) {
	if len(p.waiting) == 0 {
		return
	}
	m, err := Parse(f)
	if err != nil {
		return
	}
	// A request of the target does not show that it receives this host's packets.
	if probe := p.waiting[m.Sender]; probe != nil && (probe.anonymous || m.Sender == m.Addr) {
		probe.response = Response{MAC: m.MAC}
		close(probe.answered)
		delete(p.waiting, m.Sender)
	}
}

// sweep forgets old probes, and closes the sockets of an idle Prober.
func (p *Prober) sweep() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.sweeper == nil || time.Since(p.used) >= idleTime {
		p.close()
		return
	}
	maps.DeleteFunc(p.waiting, func(_ netip.Addr, q *Probe) bool { return time.Since(q.sent) > idleTime })
	p.sweeper.Reset(idleTime)
}

// Response returns nil while there is none.
func (q *Probe) Response() *Response {
	select {
	case <-q.answered:
		return &q.response
	default:
		return nil
	}
}

// A timer that fires late shows that the process did not run, so a response may still be in the socket.
const (
	late      = 20 * time.Millisecond
	lateWaits = 5
)

// Wait returns the response; nil: none came in time. The only error is that of ctx.
func (q *Probe) Wait(ctx context.Context, timeout time.Duration) (*Response, error) {
	for range lateWaits {
		end := time.Now().Add(timeout)
		select {
		case <-q.answered:
			return &q.response, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(timeout):
		}
		if time.Since(end) < late {
			break
		}
		timeout = late
	}
	return q.Response(), nil
}
