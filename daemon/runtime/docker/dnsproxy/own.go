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

// askOwn returns Docker's response from its own names, or SERVFAIL if it lacks the name. Nil: it is silent, as it is
// for such a name before version 23.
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

// findUnlisted returns Docker's response if it has the name, or nil.
func (l *lookup) findUnlisted(ctx context.Context) *wire.Msg {
	if l.isWorlds && l.facts != nil && l.facts.ViaNode {
		return ifOwn(l.newExchange(ctx, l.query, l.askDocker).within(possibleTime)) // Docker's server is this node
	}
	// Docker logs each query that it cannot forward, so a lack that is likely to last is remembered.
	key := cacheKey{question: l.query.Question[0], cacheable: l.facts != nil && l.facts.Incomplete}
	if l.lacking.get(key, time.Now()) != nil {
		return nil
	}
	m := ifOwn(l.askOwn(ctx, l.query, possibleTime))
	if m == nil && ctx.Err() == nil {
		l.lacking.keep(key, new(wire.Msg), time.Now(), replicaTTL*time.Second)
	}
	return m
}

// askOnNetwork asks Docker for NAME.NETWORK, because the last addresses of the owner may be another container's by now.
func (r *resolver) askOnNetwork(ctx context.Context, q request, d *precedence.Decision) *wire.Msg {
	qualified := q.Copy()
	qualified.Question[0].Name = d.Name + "." + d.Network + "."
	m := r.askOwn(ctx, request{Msg: qualified, tcp: q.tcp}, knownTime)
	if m == nil {
		return failure(q.Msg)
	}
	var addrs []netip.Addr
	for _, rr := range m.Answer {
		if a := plugin.AddressOf(rr); !d.Shared || slices.Contains(d.Addrs(""), a) {
			addrs = append(addrs, a)
		}
	}
	if !isEmpty(m) && (!isDockersOwn(m) || len(addrs) == 0) {
		return q.respond(wire.RcodeNameError, nil, 0)
	}
	response := q.respond(wire.RcodeSuccess, addrs, dockerTTL)
	response.Truncated = response.Truncated || m.Truncated
	return response
}

// mayLack reports whether Docker may have a name that the cluster's records lack. facts may be nil.
func mayLack(q request, facts *Facts, client *precedence.Client) bool {
	isUnlisted := facts == nil || facts.Incomplete || client.Undescribed
	return isUnlisted && q.isForDocker() && !strings.Contains(q.name(), ".svc.")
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
