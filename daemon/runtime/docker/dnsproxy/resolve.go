package dnsproxy

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
)

const (
	// factsTime is how long the first queries of a container wait for Docker's API. At boot, it responds only after
	// all containers have started.
	factsTime = time.Second

	// Docker has this long for a name that it should have, and for one that it may have. It forwards any other.
	knownTime    = 3 * time.Second
	possibleTime = time.Second

	// dockerTTL is that of all records of Docker's own.
	dockerTTL = 600

	// Each query to Docker needs a descriptor. The limit for one container is that of Docker's resolver.
	maxForwarded    = 1024
	maxAllForwarded = 16 * maxForwarded
	// reserve is beyond both, for Docker's own names.
	reserve = 256
)

// request is a query of the container.
type request struct {
	*wire.Msg
	port uint16
	tcp  bool
}

// isOrdinary reports whether the cluster may have a response.
func (q request) isOrdinary() bool {
	if q.Opcode != wire.OpcodeQuery || len(q.Question) != 1 || q.IsTsig() != nil {
		return false
	}
	return q.Question[0].Qclass == wire.ClassINET && q.Question[0].Qtype != wire.TypeANY
}

// resolver decides who responds to one container.
type resolver struct {
	*Proxies
	sandbox string
	dial    func(ctx context.Context, tcp bool) (net.Conn, error) // to Docker's resolver

	awaited   sync.Once
	forwarded atomic.Int32
}

// resolve returns the first of these responses, or nil if the node drops the query:
//
//  1. Docker's own names, and for a container with --dns all names that its servers have.
//  2. The node's DNS server, with Docker's resolver in place of the host's upstreams.
func (r *resolver) resolve(ctx context.Context, q request) *wire.Msg {
	docker := &exchange{resolver: r, ctx: ctx, query: q, done: make(chan struct{})}
	client := r.containers.Address(r.sandbox)
	if !q.isOrdinary() || !client.IsValid() {
		return docker.await(ctx)
	}
	facts := r.awaitFacts()
	if m := docker.preferred(facts); m != nil {
		return m
	}

	own := &plugin.ClientResolver{Exchange: docker.forward, Exclusive: facts == nil || facts.OwnServers}
	m, err := r.Query(ctx, q.Msg, netip.AddrPortFrom(client, q.port), q.tcp, own)
	switch {
	case errors.Is(err, plugin.ErrDrop):
		return nil
	case err != nil, m.Rcode == wire.RcodeRefused, docker.hasGiven(m):
		return docker.await(ctx)
	case m.Rcode == wire.RcodeSuccess:
		return m
	case facts != nil && facts.OwnServers:
		return docker.await(ctx)
	case wire.CountLabel(q.Question[0].Name) == 1 && isDockersOwn(docker.within(possibleTime)):
		return docker.await(ctx) // a container that has started a moment ago
	}
	return m
}

// awaitFacts returns nil if they are unknown. Only the first queries wait for them.
func (r *resolver) awaitFacts() *Facts {
	r.awaited.Do(func() {
		timeout := time.After(factsTime)
		for {
			facts, changed := r.containers.Facts(r.sandbox)
			if facts != nil {
				return
			}
			select {
			case <-changed:
			case <-timeout:
				return
			}
		}
	})
	facts, _ := r.containers.Facts(r.sandbox)
	return facts
}

// isDockersOwn reports whether a response has records that Docker has not got from an upstream.
func isDockersOwn(m *wire.Msg) bool {
	forwarded := func(rr wire.RR) bool { return rr.Header().Ttl != dockerTTL || rr.Header().Rrtype == wire.TypeCNAME }
	return len(m.Answer) > 0 && !m.Authoritative && len(m.Ns) == 0 && !slices.ContainsFunc(m.Answer, forwarded)
}

// ask sends a query to Docker's resolver. Nil: there is no response.
func (r *resolver) ask(ctx context.Context, q *wire.Msg, tcp bool) *wire.Msg {
	excess := max(r.forwarded.Add(1)-maxForwarded, r.allForwarded.Add(1)-maxAllForwarded)
	defer r.forwarded.Add(-1)
	defer r.allForwarded.Add(-1)
	if excess > reserve || excess > 0 && !r.awaitFacts().has(q) {
		return nil
	}
	c, err := r.dial(ctx, tcp)
	if err != nil {
		return nil
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	// Docker passes on the responses of upstreams that ignore the client's size limit.
	conn := &wire.Conn{Conn: c, UDPSize: wire.DefaultMsgSize}
	if opt := q.IsEdns0(); opt != nil {
		conn.UDPSize = max(conn.UDPSize, opt.UDPSize())
	}
	if conn.WriteMsg(q) != nil {
		return nil
	}
	for {
		m, err := conn.ReadMsg()
		if err != nil {
			return nil
		}
		if m.Id == q.Id { // otherwise it is late, and for an earlier socket with this port
			return m
		}
	}
}

func failure(q *wire.Msg) *wire.Msg { return new(wire.Msg).SetRcode(q, wire.RcodeServerFailure) }

// exchange passes the container's query to Docker's resolver: unchanged, at most once, and only if it is needed.
type exchange struct {
	*resolver
	ctx   context.Context // of the query
	query request

	start    sync.Once
	done     chan struct{}
	response *wire.Msg
	answered atomic.Bool // the response is from Docker
}

// await returns Docker's response, or SERVFAIL if ctx ends first.
func (e *exchange) await(ctx context.Context) *wire.Msg {
	e.start.Do(func() {
		q := e.query.Copy() // packing writes to its OPT record
		go e.part.Do(func() {
			m := e.ask(e.ctx, q, e.query.tcp)
			e.answered.Store(m != nil)
			e.response = cmp.Or(m, failure(q))
			close(e.done)
		})
	})
	select {
	case <-e.done:
		return e.response
	case <-ctx.Done():
		return failure(e.query.Msg)
	}
}

func (e *exchange) within(limit time.Duration) *wire.Msg {
	ctx, cancel := context.WithTimeout(e.ctx, limit)
	defer cancel()
	return e.await(ctx)
}

// preferred returns Docker's response if it precedes the node's, or else nil. Docker forwards the names that it lacks,
// so it gets only those that it may have: cluster names neither leak to an upstream nor wait for it.
func (e *exchange) preferred(facts *Facts) *wire.Msg {
	isDockerType := slices.Contains(dockerTypes, e.query.Question[0].Qtype)
	switch {
	case isDockerType && facts.has(e.query.Msg):
		m := e.within(knownTime)
		away := facts.Restarting || !e.answered.Load()
		if away && slices.Contains(facts.Foreign, plugin.Canonical(e.query.Question[0].Name)) {
			return m // that container still runs, and the cluster's db is not this project's
		}
		return successful(m)
	case facts != nil && facts.OwnServers:
		return successful(e.await(e.ctx))
	case !isDockerType:
	case facts == nil || facts.Incomplete:
		if m := e.within(possibleTime); isDockersOwn(m) {
			return m
		}
	}
	return nil
}

// dockerTypes are the types for which Docker looks at its own names.
var dockerTypes = []uint16{wire.TypeA, wire.TypeAAAA, wire.TypeMX, wire.TypePTR, wire.TypeSRV}

func successful(m *wire.Msg) *wire.Msg {
	if m.Rcode != wire.RcodeSuccess {
		return nil
	}
	return m
}

// forward implements plugin.ClientResolver.Exchange.
func (e *exchange) forward(ctx context.Context, q *wire.Msg) *wire.Msg {
	if q.Question[0] == e.query.Question[0] {
		return e.await(ctx).Copy()
	}
	m := e.ask(ctx, q, e.query.tcp)
	if m != nil && m.Truncated && !e.query.tcp {
		m = e.ask(ctx, q, true)
	}
	return cmp.Or(m, failure(q))
}

// hasGiven reports whether the node's response only repeats Docker's. The container then gets the original, with its
// flags, order and EDNS options.
func (e *exchange) hasGiven(m *wire.Msg) bool {
	select {
	case <-e.done:
	default:
		return false
	}
	original := e.response.Answer
	if m.Rcode != e.response.Rcode || len(m.Answer) != len(original) && !m.Truncated {
		return false
	}
	return !slices.ContainsFunc(m.Answer, func(rr wire.RR) bool {
		return !slices.ContainsFunc(original, func(o wire.RR) bool {
			return wire.IsDuplicate(o, rr) && o.Header().Ttl == rr.Header().Ttl
		})
	})
}
