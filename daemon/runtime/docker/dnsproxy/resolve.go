package dnsproxy

import (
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

	// Docker has this long for a name that it should have, and for one that it may have. It forwards any other.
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
	if q.Opcode != wire.OpcodeQuery || len(q.Question) != 1 || q.IsTsig() != nil {
		return false
	}
	return q.Question[0].Qclass == wire.ClassINET && q.Question[0].Qtype != wire.TypeANY
}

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
}

// resolve returns the response of the owner that the table of precedence names, or nil if the node drops the query.
func (r *resolver) resolve(ctx context.Context, q request) *wire.Msg {
	docker := r.newExchange(ctx, q, r.askDocker)
	from := r.containers.Address(r.sandbox)
	if !from.IsValid() {
		return docker.await(ctx)
	}
	facts := r.awaitFacts(ctx, from)
	client := r.Cluster.ClientAt(from)
	upstream := r.newUpstream(ctx, q, client, facts)
	if !q.isOrdinary() {
		return upstream.await(ctx)
	}
	if facts != nil && r.Cluster.Wait(ctx, facts.Rev) != nil {
		return failure(q.Msg)
	}
	name := strings.TrimSuffix(plugin.Canonical(q.Question[0].Name), ".")
	isUnlisted := facts == nil || facts.Incomplete || client.Undescribed
	if isUnlisted && q.isForDocker() && !strings.Contains(name, ".svc.") && isDockersOwn(docker.within(possibleTime)) {
		return docker.await(ctx)
	}

	d := r.Cluster.Decide(ctx, precedence.Query{From: from, Name: name, Type: q.Question[0].Qtype})
	local := d.Addrs(client.Node)
	switch {
	case d.IsRuntimes() && !q.isForAddresses():
		return upstream.await(ctx)
	case d.IsRuntimes() && !r.containers.IsCurrent():
		return r.askOnNetwork(ctx, q, &d)
	case d.Fails():
		return q.respond(wire.RcodeNameError, nil, 0)
	case d.IsRuntimes():
		return q.respond(wire.RcodeSuccess, local, dockerTTL)
	case d.Row != precedence.Cluster && len(local) > 0 && q.isForAddresses(): // as in Docker, replicas on this host
		return q.respond(wire.RcodeSuccess, local, replicaTTL)
	case d.Row == precedence.World && q.isForDocker() && facts.has(name, client) && !isShadowed(q.Msg, client):
		if m := docker.within(knownTime); isDockersOwn(m) || isEmpty(m) {
			return m
		}
	}
	return r.askNode(ctx, netip.AddrPortFrom(from, q.port), facts, upstream)
}

// askNode asks the node's DNS server, with the container's upstreams in place of the host's.
func (r *resolver) askNode(ctx context.Context, from netip.AddrPort, facts *Facts, upstream *exchange) *wire.Msg {
	own := &plugin.ClientResolver{Exchange: upstream.forward, Exclusive: facts == nil || facts.OwnServers,
		IsNode: facts != nil && facts.ViaNode, Guards: func() bool { return !r.sourceTo(facts).IsValid() }}
	m, err := r.Cluster.QueryFor(ctx, upstream.query.Msg, from, upstream.query.tcp, own)
	switch {
	case errors.Is(err, plugin.ErrDrop):
		return nil
	case err != nil:
		return failure(upstream.query.Msg)
	case m.Rcode == wire.RcodeRefused, upstream.hasGiven(m):
		return upstream.await(ctx)
	}
	return m
}

// askOnNetwork asks Docker for NAME.NETWORK, because the last addresses of the owner may be another container's by now.
func (r *resolver) askOnNetwork(ctx context.Context, q request, d *precedence.Decision) *wire.Msg {
	qualified := q.Copy()
	qualified.Question[0].Name = d.Name + "." + d.Network + "."
	return q.ofDocker(r.newExchange(ctx, request{Msg: qualified, tcp: q.tcp}, r.askDocker).within(knownTime), d)
}

// ofDocker takes the addresses of an owner from Docker's response. Docker forwards the name of one that is stopped.
func (q request) ofDocker(m *wire.Msg, d *precedence.Decision) *wire.Msg {
	var addrs []netip.Addr
	for _, rr := range m.Answer {
		addrs = append(addrs, plugin.AddressOf(rr))
	}
	known := d.Addrs("")
	addrs = slices.DeleteFunc(addrs, func(a netip.Addr) bool {
		return !slices.Contains(known, a) && (d.Shared || a.Is4() && !a.IsPrivate())
	})
	switch {
	case isEmpty(m), isDockersOwn(m) && len(addrs) > 0:
		response := q.respond(wire.RcodeSuccess, addrs, dockerTTL)
		response.Truncated = response.Truncated || m.Truncated
		return response
	case m.Rcode == wire.RcodeServerFailure:
		return failure(q.Msg)
	}
	return q.respond(wire.RcodeNameError, nil, 0)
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

// isDockersOwn reports whether a response has records that Docker has not got from an upstream.
func isDockersOwn(m *wire.Msg) bool {
	forwarded := func(rr wire.RR) bool { return rr.Header().Ttl != dockerTTL || rr.Header().Rrtype == wire.TypeCNAME }
	return len(m.Answer) > 0 && !m.Authoritative && len(m.Ns) == 0 && !slices.ContainsFunc(m.Answer, forwarded)
}

// isEmpty reports whether a response is Docker's for a container without a record of the type.
func isEmpty(m *wire.Msg) bool {
	return m.Rcode == wire.RcodeSuccess && !m.Authoritative && len(m.Answer)+len(m.Ns) == 0
}

func failure(q *wire.Msg) *wire.Msg { return new(wire.Msg).SetRcode(q, wire.RcodeServerFailure) }
