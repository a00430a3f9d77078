package dnsproxy

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/precedence"
)

const (
	// Each query to Docker needs a descriptor. The limit for one container is that of Docker's resolver.
	maxForwarded    = 1024
	maxAllForwarded = 16 * maxForwarded
	// reserve is beyond both, for Docker's own names.
	reserve = 256

	// serverTime is how long Docker's resolver waits for each of its servers.
	serverTime = 4 * time.Second
)

// network is a container's network namespace.
type network interface {
	dialDocker(ctx context.Context, tcp bool) (net.Conn, error)
	// sourceTo returns the address from which the container sends to a server. Invalid: it has no route, or its
	// firewall drops the packet.
	sourceTo(server netip.Addr) netip.Addr
	// isDirect reports whether the container has no DNS proxy of its own.
	isDirect() bool
}

// asker sends a query. Nil: there is no response.
type asker func(ctx context.Context, q *wire.Msg, tcp bool) *wire.Msg

// askDocker is the asker for Docker's own names.
func (r *resolver) askDocker(ctx context.Context, q *wire.Msg, tcp bool) *wire.Msg {
	return r.limited(reserve, func() *wire.Msg { return r.send(ctx, q, tcp) })
}

func (r *resolver) limited(extra int32, ask func() *wire.Msg) *wire.Msg {
	excess := max(r.forwarded.Add(1)-maxForwarded, r.allForwarded.Add(1)-maxAllForwarded)
	defer r.forwarded.Add(-1)
	defer r.allForwarded.Add(-1)
	if excess > extra {
		return nil
	}
	return ask()
}

func (r *resolver) send(ctx context.Context, q *wire.Msg, tcp bool) *wire.Msg {
	c, err := r.network.dialDocker(ctx, tcp)
	if err != nil {
		return nil
	}
	return roundTrip(ctx, c, q)
}

// anyServer stands for the internet in tests of a container's routes.
var anyServer = netip.MustParseAddr("198.51.100.53")

// sourceTo returns the address on one of its networks from which the container reaches its name server. Invalid: the
// packets take a VPN, or meet a kill switch. facts may be nil.
func (r *resolver) sourceTo(facts *Facts) netip.Addr {
	if facts == nil {
		return netip.Addr{}
	}
	server := anyServer
	if len(facts.Servers) > 0 && facts.Servers[0].Is4() && !facts.Servers[0].IsLoopback() {
		server = facts.Servers[0]
	}
	if source := r.network.sourceTo(server); slices.Contains(facts.Addrs, source) {
		return source
	}
	return netip.Addr{}
}

// newUpstream returns the exchange for the names of the world.
//
// Before version 28, Docker forwards them from the container, where they would meet its egress policy. They leave from
// the host then, as in later versions. Servers of --dns are the container's own choice, and stay under the policy.
func (l *lookup) newUpstream(ctx context.Context) *exchange {
	facts := l.facts
	e := l.newExchange(ctx, l.query, func(ctx context.Context, q *wire.Msg, tcp bool) *wire.Msg {
		return l.limited(0, func() *wire.Msg {
			fromHost := l.containers.Policed(l.sandbox)
			if facts != nil && isShadowed(q, l.client) {
				fromHost = facts.Addrs
			}
			if len(fromHost) > 0 && slices.Contains(fromHost, l.sourceTo(facts)) && !facts.OwnServers && l.unlisted() == nil {
				return AskServers(ctx, facts.Servers, q, tcp)
			}
			return l.send(ctx, q, tcp)
		})
	})
	e.cached = true
	return e
}

// isShadowed reports whether a query is for a name such as example.com, and the container is on a network com. Docker
// would take it for a container example there.
func isShadowed(q *wire.Msg, client *precedence.Client) bool {
	return len(q.Question) == 1 && slices.ContainsFunc(client.Attached, func(network string) bool {
		return precedence.IsPublic(network) && strings.HasSuffix(strings.ToLower(q.Question[0].Name), "."+network+".")
	})
}

// AskServers sends a query from the host to each server in turn, as Docker's resolver does. Nil: none has responded.
func AskServers(ctx context.Context, servers []netip.Addr, q *wire.Msg, tcp bool) (m *wire.Msg) {
	for _, server := range servers {
		limit, cancel := context.WithTimeout(ctx, serverTime)
		m = cmp.Or(Ask(limit, server, q, tcp), m)
		cancel()
		if m != nil && m.Rcode != wire.RcodeServerFailure && m.Rcode != wire.RcodeRefused {
			break
		}
	}
	return m
}

// Ask sends a query from the host to one server. Nil: it has not responded.
func Ask(ctx context.Context, server netip.Addr, q *wire.Msg, tcp bool) *wire.Msg {
	protocol := "udp"
	if tcp {
		protocol = "tcp"
	}
	c, err := new(net.Dialer).DialContext(ctx, protocol, netip.AddrPortFrom(server, 53).String())
	if err != nil {
		return nil
	}
	return roundTrip(ctx, c, q)
}

// roundTrip closes the connection. It returns nil if there is no response.
func roundTrip(ctx context.Context, c net.Conn, q *wire.Msg) *wire.Msg {
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	// Docker passes on the responses of upstreams that ignore the client's size limit.
	conn := &wire.Conn{Conn: c, UDPSize: wire.DefaultMsgSize}
	if opt := q.IsEdns0(); opt != nil {
		conn.UDPSize = max(conn.UDPSize, opt.UDPSize())
	}
	packed, err := q.Pack() // WriteMsg would want the key of a TSIG record
	if err != nil {
		return nil
	}
	if _, err := conn.Write(packed); err != nil {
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

// exchange passes the container's query on: unchanged, at most once, and only if it is needed.
type exchange struct {
	*resolver
	ctx    context.Context // of the query
	query  request
	ask    asker
	cached bool

	start    sync.Once
	done     chan struct{}
	response *wire.Msg
}

func (r *resolver) newExchange(ctx context.Context, q request, ask asker) *exchange {
	return &exchange{resolver: r, ctx: ctx, query: q, ask: ask, done: make(chan struct{})}
}

// await returns the response, or SERVFAIL if ctx ends first.
func (e *exchange) await(ctx context.Context) *wire.Msg {
	e.start.Do(e.begin)
	select {
	case <-e.done:
		return e.response
	case <-ctx.Done():
		return failure(e.query.Msg)
	}
}

func (e *exchange) begin() {
	var key cacheKey
	if e.cached {
		key = keyOf(e.query, e.Cluster.Flushes())
	}
	if m := e.cache.get(key, time.Now()); m != nil && e.network.isDirect() {
		m.Id = e.query.Id
		e.response = m
		close(e.done)
		return
	}
	q := e.query.Copy() // packing writes to its OPT record
	go e.part.Do(func() {
		e.response = cmp.Or(e.ask(e.ctx, q, e.query.tcp), failure(q))
		e.cache.put(key, e.response, time.Now())
		close(e.done)
	})
}

func (e *exchange) within(limit time.Duration) *wire.Msg {
	ctx, cancel := context.WithTimeout(e.ctx, limit)
	defer cancel()
	return e.await(ctx)
}

func (e *exchange) isDone() bool {
	select {
	case <-e.done:
		return true
	default:
		return false
	}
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

// hasGiven reports whether the node's response only repeats this one. The container then gets the original, with its
// flags, order and EDNS options.
func (e *exchange) hasGiven(m *wire.Msg) bool {
	if !e.isDone() {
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
