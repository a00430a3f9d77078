package dnsstandby

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/daemon/runtime/docker/dnsproxy"
	"nodenet/dns/plugin"
	"nodenet/dns/precedence"
	"nodenet/spec"
)

// ttl is that of the cluster's names.
const ttl = 5

// serveResolver is the dnsproxy.Handler of the resolver's address. Untrusted clients get no response.
func (v *lastView) serveResolver(ctx context.Context, q *wire.Msg, from netip.AddrPort, tcp bool) *wire.Msg {
	client := from.Addr().Unmap()
	_, isWorkload := v.Clients[client]
	if !isWorkload && !spec.Within(client, v.Trusted) || q.Opcode != wire.OpcodeQuery || len(q.Question) != 1 {
		return nil
	}
	upstream := &plugin.ClientResolver{Exchange: func(ctx context.Context, q *wire.Msg) *wire.Msg {
		return dnsproxy.AskServers(ctx, v.serversOf(client), q, tcp)
	}}
	// After SERVFAIL, Docker would send the name to its next server.
	return v.answer(ctx, query{Msg: q, from: client, tcp: tcp, upstream: upstream, failure: wire.RcodeNameError})
}

// QueryFor implements dnsproxy.Cluster.
func (v *lastView) QueryFor(ctx context.Context, q *wire.Msg, from netip.AddrPort, tcp bool,
	own *plugin.ClientResolver) (*wire.Msg, error) {
	return v.answer(ctx, query{Msg: q, from: from.Addr(), tcp: tcp, upstream: own, failure: wire.RcodeServerFailure}), nil
}

// query has one question.
type query struct {
	*wire.Msg
	from     netip.Addr
	tcp      bool
	upstream *plugin.ClientResolver
	failure  int // the code for a name that only another node could resolve

	client *precedence.Client
	name   string // as package precedence has it
}

func (v *lastView) answer(ctx context.Context, q query) *wire.Msg {
	q.client = v.ClientAt(q.from)
	q.name = strings.TrimSuffix(plugin.Canonical(q.Question[0].Name), ".")
	if m := v.ofPublicDomain(ctx, q); m != nil {
		return q.reply(m)
	}
	m := v.resolve(ctx, q)
	if m.Rcode == wire.RcodeNameError && q.client.Kind == precedence.Machine { // the cluster's name comes second
		q.client = &precedence.Client{Kind: precedence.Workload}
		if d := precedence.Decide(q.client, q.name, v); d.Row == precedence.Cluster && !strings.HasSuffix(q.name, v.Zone()) {
			m = v.ofCluster(ctx, q, &d, false)
		}
	}
	return q.reply(m)
}

// ofPublicDomain answers the first name of a search path, if the second one would find a workload example in the
// namespace com. Nil: it would not, or the world lacks that name.
func (v *lastView) ofPublicDomain(ctx context.Context, q query) *wire.Msg {
	relative, _ := precedence.InZone(q.name, v.Zone())
	public, _, branch := precedence.SplitRelative(relative)
	dot := strings.LastIndexByte(public, '.')
	if branch != "svc" || dot < 0 || !precedence.IsPublic(public[dot+1:]) || len(v.Holders(public)) > 0 {
		return nil
	}
	if d := precedence.Decide(new(precedence.Client), public+".svc."+v.Zone(), v); d.Namespace == "" {
		return nil
	}
	asked := q.Question[0]
	q.Msg = new(wire.Msg).SetQuestion(public+".", asked.Qtype)
	q.name = public
	m := v.resolve(ctx, q)
	if m.Rcode == wire.RcodeNameError {
		return nil
	}
	m.Answer = (&plugin.Query{Name: asked.Name}).Alias(public+".", m.Answer, ttl)
	return m
}

func (v *lastView) resolve(ctx context.Context, q query) *wire.Msg {
	asked := precedence.Query{From: q.from, Name: q.name, Type: q.Question[0].Qtype}
	d := v.decide(q.client, asked)
	d.EndAddresses(q.client)
	_, inZone := precedence.InZone(q.name, v.Zone())

	var m *wire.Msg
	switch addrs, isStatic := v.static(q.name); {
	case d.Fails():
		m = plugin.Refusal(wire.RcodeNameError)
	case isStatic && len(addrs) > 0 && q.isForAddresses() && len(d.Owner) == 0 && !d.Service:
		m = q.with(addrs)
	case d.Row != precedence.World:
		m = v.ofCluster(ctx, q, &d, inZone)
		if m.Rcode != wire.RcodeSuccess {
			v.failures.Note(q.client, asked, time.Now())
		}
	case inZone, q.name == v.Zone(), isStatic && q.isForAddresses(), v.Zones.Match(q.name+".") != "":
		m = cmp.Or(v.askPeers(ctx, q.Msg, publicTime), plugin.Refusal(q.failure))
	default:
		m = v.ofWorld(ctx, q)
	}
	return m
}

// ofCluster resolves a name of the cluster. The last view still holds for this host's workloads, and for VIPs, which
// its kernel translates as before. Any other address may be another machine's by now.
func (v *lastView) ofCluster(ctx context.Context, q query, d *precedence.Decision, inZone bool) *wire.Msg {
	local := d.Addrs(cmp.Or(q.client.Node, v.Self))
	var vips []netip.Addr
	if d.Service {
		vips = v.services[d.Name+"."+d.Namespace]
	}
	switch {
	case len(vips) > 0 && q.isForAddresses():
		return q.with(vips)
	case len(local) > 0 && !d.Service && (len(local) == len(d.Addrs("")) || !q.isForAddresses()):
		return q.with(local)
	}
	full := d.FullName(v.Zone())
	switch {
	case inZone && !d.Exact:
		full = q.name + "."
	case !d.Service && d.Namespace != "": // a service of that name is somebody else's
		full = d.Name + "." + d.Namespace + ".pod." + v.Zone() + "."
	}
	switch m := v.askFor(ctx, q, full); {
	case len(local) > 0 && q.isForAddresses(): // the peer may have given up this node
		return q.with(union(local, m))
	case m != nil:
		return m
	case d.Namespace != "" && !d.Service && len(d.Serving) == 0: // it was stopped already
		return plugin.Refusal(wire.RcodeNameError)
	}
	return plugin.Refusal(q.failure)
}

// union adds the addresses of a response, which may be nil.
func union(addrs []netip.Addr, m *wire.Msg) []netip.Addr {
	for _, rr := range cmp.Or(m, new(wire.Msg)).Answer {
		if a := plugin.AddressOf(rr); a.IsValid() && !slices.Contains(addrs, a) {
			addrs = append(addrs, a)
		}
	}
	return addrs
}

// askFor resolves the query by a name of the zone, which no peer forwards. Nil: no peer responds.
func (v *lastView) askFor(ctx context.Context, q query, full string) *wire.Msg {
	onward := new(wire.Msg).SetQuestion(full, q.Question[0].Qtype)
	precedence.WithProject(onward, q.client.Project)
	m := v.askPeers(ctx, onward, clusterTime)
	if m != nil && m.Rcode == wire.RcodeSuccess && full != q.name+"." {
		m.Answer = (&plugin.Query{Name: q.Question[0].Name}).Alias(full, m.Answer, ttl)
	}
	return m
}

// ofWorld resolves a name that the last view lacks.
func (v *lastView) ofWorld(ctx context.Context, q query) *wire.Msg {
	for _, full := range v.candidates(q) { // it may be newer than that view
		if m := v.askFor(ctx, q, full); m != nil && m.Rcode == wire.RcodeSuccess {
			return m
		}
	}
	if v.Clients[q.from].Confined {
		return plugin.Refusal(wire.RcodeNameError)
	}
	if m := v.ofPeersUpstream(ctx, q); m != nil {
		return m
	}
	return cmp.Or(q.upstream.Exchange(ctx, q.Msg), plugin.Refusal(wire.RcodeServerFailure))
}

// ofPeersUpstream returns a peer's response if the daemon would not have given that of the client's own upstreams.
func (v *lastView) ofPeersUpstream(ctx context.Context, q query) *wire.Msg {
	reverse, _ := plugin.ReverseAddr(q.name + ".")
	mayDiffer := v.Diverts || v.Blocks || reverse.IsPrivate()
	if !mayDiffer || len(v.Peers) == 0 || q.upstream.Exclusive {
		return nil
	}
	if q.upstream.Guards != nil && q.upstream.Guards() {
		return nil
	}
	onward := q.Copy()
	if onward.IsEdns0() == nil {
		onward.SetEdns0(wire.DefaultMsgSize, false) // for the extended error of a blocked name
	}
	m := v.askPeers(ctx, onward, publicTime)
	if m == nil || v.Diverts || isBlocked(m) || reverse.IsValid() && m.Authoritative && len(m.Answer) > 0 {
		return m
	}
	return nil
}

func isBlocked(m *wire.Msg) bool {
	opt := m.IsEdns0()
	return opt != nil && slices.ContainsFunc(opt.Option, func(o wire.EDNS0) bool {
		e, ok := o.(*wire.EDNS0_EDE)
		return ok && e.InfoCode == wire.ExtendedErrorCodeBlocked
	})
}

// candidates returns the names of the zone that an unknown name may stand for.
func (v *lastView) candidates(q query) (names []string) {
	last := q.name[strings.LastIndexByte(q.name, '.')+1:]
	isPublic := q.client.Kind == precedence.Machine || precedence.IsPublic(last)
	if !q.isForAddresses() || q.name == "" || last != q.name && isPublic {
		return nil
	}
	for _, namespace := range q.client.Namespaces {
		if last == q.name || v.HasService(namespace, last) || strings.HasPrefix(q.name, plugin.Tasks) {
			names = append(names, q.name+"."+namespace+".svc."+v.Zone()+".")
		}
	}
	switch {
	case last == q.name:
	case slices.Contains(v.Namespaces, last):
		names = append(names, q.name+".svc."+v.Zone()+".")
	case last == "svc", last == "pod", last == "node":
		names = append(names, q.name+"."+v.Zone()+".")
	}
	return names
}

func (q query) isForAddresses() bool {
	return q.Question[0].Qtype == wire.TypeA || q.Question[0].Qtype == wire.TypeAAAA
}

func (q query) with(addrs []netip.Addr) *wire.Msg {
	return &wire.Msg{Answer: plugin.Addresses(q.Question[0].Name, q.Question[0].Qtype, addrs, ttl)}
}

// reply gives a response the header and the limits of the query.
func (q query) reply(m *wire.Msg) *wire.Msg {
	out := new(wire.Msg).SetRcode(q.Msg, m.Rcode&0xF)
	out.RecursionAvailable = true
	out.Truncated = m.Truncated
	out.AuthenticatedData = m.AuthenticatedData
	out.Answer = m.Answer
	out.Ns = m.Ns
	size := wire.MinMsgSize
	if opt := q.IsEdns0(); opt != nil {
		out.SetEdns0(wire.DefaultMsgSize, opt.Do())
		size = int(opt.UDPSize())
	}
	if !q.tcp {
		out.Truncate(size)
	}
	return out
}
