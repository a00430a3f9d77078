package dnsproxy

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/precedence"
)

const (
	// factsTime is how long the first queries of a container wait for Docker's API. At boot, it responds only after
	// all containers have started.
	factsTime = time.Second

	// Docker has this long for a name that it should have, and for one that it may have.
	knownTime    = 3 * time.Second
	possibleTime = time.Second

	// dockerTTL is that of all records of Docker's own.
	dockerTTL = 600
	// replicaTTL is that of containers on the cluster's networks, whose names follow their health.
	replicaTTL = 5
)

// request is a query of the container.
type request struct {
	*wire.Msg
	port uint16
	tcp  bool
}

// isOrdinary reports whether the cluster may have a response.
func (q request) isOrdinary() bool {
	return q.Opcode == wire.OpcodeQuery && len(q.Question) == 1 && q.IsTsig() == nil
}

// name returns that of the question, as package precedence has it.
func (q request) name() string { return strings.TrimSuffix(plugin.Canonical(q.Question[0].Name), ".") }

// isForAddresses reports whether Docker responds to the query by a container's name.
func (q request) isForAddresses() bool {
	return slices.Contains([]uint16{wire.TypeA, wire.TypeAAAA, wire.TypeMX}, q.Question[0].Qtype)
}

// isForDocker reports whether Docker looks at its own names for the query.
func (q request) isForDocker() bool {
	return q.isForAddresses() || q.Question[0].Qtype == wire.TypePTR || q.Question[0].Qtype == wire.TypeSRV
}

// respond returns a response as Docker's resolver writes it.
func (q request) respond(rcode int, addrs []netip.Addr, ttl uint32) *wire.Msg {
	m := new(wire.Msg).SetRcode(q.Msg, rcode)
	m.RecursionAvailable = true
	m.Answer = plugin.Addresses(q.Question[0].Name, q.Question[0].Qtype, addrs, ttl)
	rand.Shuffle(len(m.Answer), func(i, j int) { m.Answer[i], m.Answer[j] = m.Answer[j], m.Answer[i] })
	if !q.tcp {
		m.Truncate((&plugin.Query{Msg: q.Msg}).Bufsize())
	}
	return m
}

// resolver responds to one container.
type resolver struct {
	*Proxies
	sandbox string
	network network

	awaited   sync.Once
	forwarded atomic.Int32
	cache     cache
	lacking   cache // the questions that Docker has no name for
	had       cache // those that it has answered from its unlisted names
}

// resolve returns the response of the owner that the table of precedence names, or nil if the node drops the query.
func (r *resolver) resolve(ctx context.Context, q request) *wire.Msg {
	from := r.containers.Address(r.sandbox)
	if !from.IsValid() {
		return r.newExchange(ctx, q, r.askDocker).await(ctx)
	}
	l := &lookup{resolver: r, query: q, from: from, facts: r.awaitFacts(ctx, from), unlisted: func() *wire.Msg { return nil }}
	l.client = r.Cluster.ClientAt(from)
	l.upstream = l.newUpstream(ctx)
	switch {
	case !q.isOrdinary():
		return l.upstream.await(ctx)
	case l.facts != nil && r.Cluster.Wait(ctx, l.facts.Rev) != nil:
		return failure(q.Msg)
	case l.mayBeUnlisted():
		return l.byDockerOrTable(ctx)
	}
	return l.byTable(ctx, l.decide(ctx))
}

// lookup is the work for one query.
type lookup struct {
	*resolver
	query    request
	from     netip.Addr
	client   *precedence.Client
	facts    *Facts // may be nil
	upstream *exchange
	isWorlds bool // the table has given the name to the upstreams
	// unlisted returns Docker's response for a name that the cluster's records lack, or nil.
	unlisted  func() *wire.Msg
	wasSilent bool // Docker has not responded to a query for that
}

// byDockerOrTable puts Docker's unlisted names into the second row of the table.
func (l *lookup) byDockerOrTable(ctx context.Context) *wire.Msg {
	l.unlisted = sync.OnceValue(func() *wire.Msg { return l.findUnlisted(ctx) })
	l.upstream.cached = false
	isBare := !strings.Contains(l.query.name(), ".")
	if isBare && l.isEarly() && l.unlisted() != nil { // the table may wait for the description
		return l.unlisted()
	}
	d := l.decide(ctx)
	if d.Row == precedence.Project || d.IsRuntimes() {
		return l.byTable(ctx, d)
	}
	if (isBare || !l.isWorlds) && l.unlisted() != nil {
		return l.unlisted()
	}
	// A public name passes Docker anyway, unless the node answers it.
	m := l.byTable(ctx, d)
	if l.upstream.isDone() && ifOwn(l.upstream.response) == nil {
		return m
	}
	return cmp.Or(l.unlisted(), m)
}

func (l *lookup) asked() precedence.Query {
	return precedence.Query{From: l.from, Name: l.query.name(), Type: l.query.Question[0].Qtype}
}

func (l *lookup) decide(ctx context.Context) precedence.Decision {
	d := l.Cluster.Decide(ctx, l.asked())
	l.isWorlds = d.Row == precedence.World
	return d
}

// isListed reports whether the cluster's records have all containers on a network of Docker's own.
func (l *lookup) isListed(network string) bool {
	return l.containers.IsCurrent() && (l.facts == nil || !slices.Contains(l.facts.Unlisted, network))
}

func (l *lookup) byTable(ctx context.Context, d precedence.Decision) *wire.Msg {
	q := l.query
	local := d.Addrs(l.client.Node)
	isInternet := q.Question[0].Qclass == wire.ClassINET
	switch {
	case l.isWorlds && (q.Question[0].Qtype == wire.TypeANY || !isInternet) && l.isPassedOn(ctx):
		return l.upstream.await(ctx)
	case !isInternet:
		return q.respond(wire.RcodeRefused, nil, 0)
	case d.IsRuntimes() && q.isForAddresses() && !l.isListed(d.Network):
		m := l.askOnNetwork(ctx, q, &d)
		if m.Rcode != wire.RcodeSuccess && !d.Fails() {
			l.Cluster.NoteFailure(l.asked())
		}
		return m
	case d.Fails():
		return q.respond(wire.RcodeNameError, nil, 0)
	case d.IsRuntimes():
		return q.respond(wire.RcodeSuccess, local, dockerTTL)
	case d.Row != precedence.Cluster && len(local) > 0 && q.isForAddresses(): // as in Docker, replicas on this host
		return q.respond(wire.RcodeSuccess, local, replicaTTL)
	case l.isWorlds && q.isForDocker() && l.facts.has(q.name(), l.client) && !isShadowed(q.Msg, l.client):
		if m := ifOwn(l.newExchange(ctx, q, l.askDocker).within(knownTime)); m != nil {
			return m
		}
	}
	return l.askNode(ctx)
}

// isPassedOn reports whether the node leaves the name to the container's upstreams. It is for queries that the node
// would answer by itself for any name.
func (l *lookup) isPassedOn(ctx context.Context) bool {
	var passed atomic.Bool
	m, err := l.queryNode(ctx, new(wire.Msg).SetQuestion(l.query.Question[0].Name, wire.TypeA),
		func(_ context.Context, q *wire.Msg) *wire.Msg {
			passed.Store(true)
			return new(wire.Msg).SetReply(q)
		})
	return passed.Load() || err == nil && m.Rcode == wire.RcodeRefused
}

// queryNode asks the node's DNS server, with the container's upstreams in place of the host's.
func (l *lookup) queryNode(ctx context.Context, q *wire.Msg,
	upstream func(context.Context, *wire.Msg) *wire.Msg) (*wire.Msg, error) {
	own := &plugin.ClientResolver{Exchange: upstream, Exclusive: l.facts == nil || l.facts.OwnServers,
		IsNode: l.facts != nil && l.facts.ViaNode,
		Guards: func() bool { return !l.sourceTo(l.facts).IsValid() || l.unlisted() != nil }}
	return l.Cluster.QueryFor(ctx, q, netip.AddrPortFrom(l.from, l.query.port), l.query.tcp, own)
}

func (l *lookup) askNode(ctx context.Context) *wire.Msg {
	q := l.query
	m, err := l.queryNode(ctx, q.Msg, l.upstream.forward)
	switch {
	case errors.Is(err, plugin.ErrDrop):
		return nil
	case err != nil:
		return failure(q.Msg)
	case m.Rcode == wire.RcodeRefused, l.upstream.hasGiven(m):
		return l.upstream.await(ctx)
	}
	return m
}

// awaitFacts returns nil if they are unknown. Only the first queries wait for them, and for the container's description.
func (r *resolver) awaitFacts(ctx context.Context, from netip.Addr) *Facts {
	r.awaited.Do(func() {
		ctx, cancel := context.WithTimeout(ctx, factsTime)
		defer cancel()
		for ctx.Err() == nil {
			applied := r.Cluster.Changed()
			facts, changed := r.containers.Facts(r.sandbox)
			if facts != nil && !r.Cluster.ClientAt(from).Undescribed {
				return
			}
			select {
			case <-changed:
			case <-applied:
			case <-ctx.Done():
			}
		}
	})
	facts, _ := r.containers.Facts(r.sandbox)
	return facts
}

func failure(q *wire.Msg) *wire.Msg { return new(wire.Msg).SetRcode(q, wire.RcodeServerFailure) }
