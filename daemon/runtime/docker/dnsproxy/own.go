package dnsproxy

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/precedence"
)

// This file asks Docker's resolver for its own names, where the cluster's records may lack them.

// askOwn returns Docker's response from its own names, or SERVFAIL if it lacks the name. Nil: it is silent, as Docker
// 20.10 is for such a name.
func (r *resolver) askOwn(ctx context.Context, q request, limit time.Duration) *wire.Msg {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	m := r.askSigned(ctx, q.Msg, false) // over TCP, Docker would first connect to its servers
	switch {
	case m == nil:
	case m.Truncated && q.tcp:
		return r.askSigned(ctx, q.Msg, true)
	case isEmpty(m) && wire.CountLabel(q.Question[0].Name) == 1:
		// Under ndots, Docker says that of any bare name, but not for MX.
		mail := r.askSigned(ctx, new(wire.Msg).SetQuestion(q.Question[0].Name, wire.TypeMX), false)
		if mail == nil || !isEmpty(mail) {
			return mail
		}
	}
	return m
}

// askSigned keeps a query from Docker's servers: Docker cannot forward one with a TSIG record, for lack of the key.
func (r *resolver) askSigned(ctx context.Context, q *wire.Msg, tcp bool) *wire.Msg {
	return r.askDocker(ctx, q.Copy().SetTsig("nodenet.", wire.HmacSHA256, 0, 0), tcp)
}

// isEarly reports whether Docker's API has yet to describe the container, as at boot.
func (l *lookup) isEarly() bool { return l.facts == nil || l.client.Undescribed }

// mayBeUnlisted reports whether Docker may have the name, although the cluster's records lack it.
func (l *lookup) mayBeUnlisted() bool {
	return (l.isEarly() || len(l.facts.Unlisted) > 0) && l.query.isForDocker() && !strings.Contains(l.query.name(), ".svc.")
}

// findUnlisted returns Docker's response for such a name, or nil. While Docker is silent, it keeps the names that it had.
func (l *lookup) findUnlisted(ctx context.Context) *wire.Msg {
	if l.isWorlds && l.facts != nil && l.facts.ViaNode {
		return ifOwn(l.newExchange(ctx, l.query, l.askDocker).within(possibleTime)) // Docker's server is this node
	}
	// Docker logs each query that it cannot forward, so a lack is remembered for as long as a client would.
	key := cacheKey{question: l.query.Question[0], cacheable: true}
	find := l.findOnUnlisted
	if l.isEarly() {
		find = l.findOutsideCluster
	} else if l.lacking.get(key, time.Now()) != nil {
		return nil
	}
	m := find(ctx)
	switch {
	case m != nil:
		l.had.keep(key, new(wire.Msg), time.Now(), dockerTTL*time.Second)
	case l.wasSilent && l.had.get(key, time.Now()) != nil:
		return failure(l.query.Msg)
	case ctx.Err() == nil && !l.isEarly():
		l.lacking.keep(key, new(wire.Msg), time.Now(), replicaTTL*time.Second)
	}
	return m
}

// probe returns Docker's response if it has a name, or nil.
func (l *lookup) probe(ctx context.Context, q request) *wire.Msg {
	m := l.askOwn(ctx, q, possibleTime)
	l.wasSilent = l.wasSilent || m == nil
	return ifOwn(m)
}

// findOutsideCluster omits Docker's addresses on the cluster's networks, where it would give any project's container.
func (l *lookup) findOutsideCluster(ctx context.Context) *wire.Msg {
	m := l.probe(ctx, l.query)
	isInCluster := func(rr wire.RR) bool { return len(l.Cluster.ClientAt(plugin.AddressOf(rr)).Attached) > 0 }
	if m == nil || slices.ContainsFunc(m.Answer, isInCluster) {
		return nil
	}
	return m
}

func (l *lookup) findOnUnlisted(ctx context.Context) *wire.Msg {
	q := l.query
	isQualified := func(network string) bool { return strings.HasSuffix(q.name(), "."+strings.ToLower(network)) }
	if !q.isForAddresses() || slices.ContainsFunc(l.facts.Unlisted, isQualified) {
		return l.findOutsideCluster(ctx)
	}
	service, isTasks := strings.CutPrefix(q.name(), plugin.Tasks)
	for _, network := range l.facts.Unlisted {
		if m := l.probe(ctx, q.on(q.name(), network)); m != nil {
			return q.respondLike(m, addressesIn(m))
		}
		if isTasks && l.probe(ctx, q.on(service, network)) != nil {
			return q.respond(wire.RcodeNameError, nil, 0) // none of its tasks runs
		}
	}
	return nil
}

// askOnNetwork asks Docker for the owner, because its last addresses may be another container's by now.
func (r *resolver) askOnNetwork(ctx context.Context, q request, d *precedence.Decision) *wire.Msg {
	m := r.askOwn(ctx, q.on(d.Name, d.Network), knownTime)
	if m == nil {
		return failure(q.Msg)
	}
	addrs := slices.DeleteFunc(addressesIn(m), func(a netip.Addr) bool { return d.Shared && !slices.Contains(d.Addrs(""), a) })
	if !isEmpty(m) && (!isDockersOwn(m) || len(addrs) == 0) {
		return q.respond(wire.RcodeNameError, nil, 0)
	}
	return q.respondLike(m, addrs)
}

// on returns the query for NAME.NETWORK, which Docker resolves on that network alone.
func (q request) on(name, network string) request {
	q.Msg = q.Copy()
	q.Question[0].Name = name + "." + network + "."
	return q
}

// respondLike gives some addresses of Docker's response to another query.
func (q request) respondLike(m *wire.Msg, addrs []netip.Addr) *wire.Msg {
	response := q.respond(wire.RcodeSuccess, addrs, dockerTTL)
	response.Truncated = response.Truncated || m.Truncated
	return response
}

func addressesIn(m *wire.Msg) (addrs []netip.Addr) {
	for _, rr := range m.Answer {
		addrs = append(addrs, plugin.AddressOf(rr))
	}
	return addrs
}

// ifOwn returns a response if it may be Docker's own, or nil. m may be nil.
func ifOwn(m *wire.Msg) *wire.Msg {
	if m != nil && (isDockersOwn(m) || isEmpty(m)) {
		return m
	}
	return nil
}

// isDockersOwn reports whether a response has records as Docker writes them.
func isDockersOwn(m *wire.Msg) bool {
	forwarded := func(rr wire.RR) bool { return rr.Header().Ttl != dockerTTL || rr.Header().Rrtype == wire.TypeCNAME }
	return len(m.Answer) > 0 && !m.Authoritative && len(m.Ns) == 0 && !slices.ContainsFunc(m.Answer, forwarded)
}

// isEmpty reports whether a response is Docker's for a container without a record of the type.
func isEmpty(m *wire.Msg) bool {
	return m.Rcode == wire.RcodeSuccess && !m.Authoritative && len(m.Answer)+len(m.Ns) == 0
}
