// Package blocklist blocks names by the cluster's lists and rules.
//
//	state.View ──► Lists ──► policy, immutable ◄── Filter ◄── receive loop, chain
//	                 │          │ for each client
//	                 ▼          ▼
//	URL, file ──► subscription: namelist.Table, and a copy on disk
//
// The directive comes before the cache. The cache therefore holds unfiltered responses, which all groups share.
package blocklist

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/config"
	"nodenet/dns/plugin"
	"nodenet/dns/plugin/packed"
)

// Source is the Query.Source of a blocked query.
const Source = "blocklist"

// ttl is how many seconds clients need at most to notice the start or the end of a pause.
const ttl = 10

// Filter is one directive.
type Filter struct {
	Lists *Lists // the server's; set before the first query

	holders []plugin.Holder
	zones   []plugin.Expecter
}

// Parse reads `blocklist`.
func Parse(s *plugin.Setup, d config.Directive) plugin.Plugin {
	s.Read(d, plugin.Bare("blocklist"))
	return new(Filter)
}

// Attach implements plugin.Attacher.
func (f *Filter) Attach(e plugin.Env) {
	f.holders = slices.Collect(plugin.Select[plugin.Holder](e.Plugins))
	f.zones = slices.Collect(plugin.Select[plugin.Expecter](e.Plugins))
}

// exempt reports whether a broad match is for a name that the node answers from its own data.
func (f *Filter) exempt(m match, name string) bool {
	return m.broad && (plugin.Holds(f.holders, name) ||
		slices.ContainsFunc(f.zones, func(z plugin.Expecter) bool { return z.Expect(name) != plugin.Next }))
}

// The responses to blocked queries. They fit any name, because they only point to that of the query. After
// NXDOMAIN a client would go on with its search domains.
var (
	nullA    = pack(&wire.Msg{Answer: []wire.RR{plugin.Address("x.", netip.IPv4Unspecified(), ttl)}})
	nullAAAA = pack(&wire.Msg{Answer: []wire.RR{plugin.Address("x.", netip.IPv6Unspecified(), ttl)}})
	noData   = denial(wire.RcodeSuccess)
	noName   = denial(wire.RcodeNameError)
)

func denial(rcode int) *packed.Answer {
	soa := plugin.SOA("x.", ttl, 1)
	soa.Ns = "x." // longer ones would not fit the longest name
	soa.Mbox = "."
	return pack(&wire.Msg{MsgHdr: wire.MsgHdr{Rcode: rcode}, Ns: []wire.RR{soa}})
}

func pack(m *wire.Msg) *packed.Answer {
	a, err := packed.New(m, "x.", wire.TypeA, wire.ClassINET)
	if err != nil {
		panic(err)
	}
	return a
}

func response(m match, qtype uint16) *packed.Answer {
	switch {
	case m.by == bypass:
		return noName
	case qtype == wire.TypeA:
		return nullA
	case qtype == wire.TypeAAAA:
		return nullAAAA
	}
	return noData
}

// Block implements plugin.Filter.
func (f *Filter) Block(w *packed.Writer) (int, plugin.Verdict) {
	if f.Lists.pending.Load() || f.Lists.isStranger(w.Client) {
		return 0, plugin.ToChain
	}
	p := f.Lists.policy.Load().of(w.Client)
	if p == nil {
		return 0, plugin.Next
	}
	if p.timed {
		return 0, plugin.ToChain
	}
	switch m := p.match(append(w.Scratch[:0], w.Name...), w.Type); {
	case !m.blocks, f.exempt(m, w.Name):
		return 0, plugin.Next
	case w.Now.Before(p.paused):
		return 0, plugin.ToChain
	default:
		return w.Explained(response(m, w.Type), wire.ExtendedErrorCodeBlocked, m.by), plugin.Denied
	}
}

// Passes implements plugin.Filter.
func (f *Filter) Passes(w *packed.Writer, n int) bool {
	policy := f.Lists.policy.Load()
	return policy == nil || !w.AnyTarget(n, func(target []byte) bool {
		return target == nil || policy.of(w.Client).match(target, w.Type).blocks
	})
}

type unfiltered struct{}

// Unfiltered marks the context of the node's own queries, such as for a download, which are never blocked.
func Unfiltered(ctx context.Context) context.Context {
	return context.WithValue(ctx, unfiltered{}, true)
}

// Serve implements plugin.Plugin.
func (f *Filter) Serve(ctx context.Context, q *plugin.Query, next plugin.Handler) (*wire.Msg, error) {
	if ctx.Value(unfiltered{}) != nil || q.Resolver != nil && q.Resolver.Exclusive {
		return next(ctx, q)
	}
	if !f.Lists.await(ctx) {
		q.Explain(wire.ExtendedErrorCodeNotReady, "the blocklists are not loaded yet")
		return plugin.Refusal(wire.RcodeServerFailure), nil
	}
	p := f.profileOf(ctx, q)
	if p == nil {
		return next(ctx, q)
	}
	m := f.judge(ctx, q, p, q.Name)
	if m.blocks && !p.lifts(m) {
		return block(q, m)
	}
	explained := len(q.EDE)
	r, err := next(ctx, q)
	if r == nil || err != nil || q.Type == wire.TypeAXFR || q.Type == wire.TypeIXFR {
		return r, err
	}
	if m.by == "" { // a name that is allowed is so wherever it leads
		for _, rr := range r.Answer {
			if alias, ok := rr.(*wire.CNAME); ok && !m.blocks {
				m = f.judge(ctx, q, p, plugin.Canonical(alias.Target))
			}
		}
	}
	switch {
	case m.blocks && !p.lifts(m):
		q.EDE = q.EDE[:explained]
		return block(q, m)
	case m.blocks, p.timed:
		r.Answer = shortLived(r.Answer)
	}
	return r, nil
}

func (f *Filter) profileOf(ctx context.Context, q *plugin.Query) *profile {
	if q.Trace != nil {
		if p, ok := ctx.Value(asClient{}).(*profile); ok {
			return p
		}
	}
	// A router may send our lookup of its own name back.
	if f.Lists.isStranger(q.Client.Addr()) && !plugin.IsReverse(q.Name) {
		f.Lists.identify(q.Client.Addr())
	}
	return f.Lists.policy.Load().of(q.Client.Addr())
}

// lifts reports whether a pause lets a blocked name pass.
func (p *profile) lifts(m match) bool { return time.Now().Before(p.paused) && !m.curfew }

// judge matches the name of a query or a CNAME target, and records the result in the trace.
func (f *Filter) judge(ctx context.Context, q *plugin.Query, p *profile, name string) match {
	m := p.matchNow(name, q.Type)
	if m.by == "" {
		return m
	}
	for _, h := range f.holders {
		if file, ok := h.(interface{ Wait(context.Context) }); ok { // until it is read, it holds every name
			file.Wait(ctx)
		}
	}
	if f.exempt(m, name) {
		return match{}
	}
	if q.Trace == nil {
		return m
	}
	step := plugin.Step{Plugin: Source, Name: name, Type: q.Type, Decision: "blocked", Origin: m.by}
	if m.line > 0 {
		step.Origin += fmt.Sprintf(", line %d: %s", m.line, name[m.at:len(name)-1])
	}
	if name != q.Name {
		step.Origin += ofTarget
	}
	if len(p.groups) > 0 {
		step.Origin += ofGroups + strings.Join(p.groups, ", ")
	}
	if !m.blocks {
		step.Decision = "allowed"
	} else if p.lifts(m) {
		step.Decision = "paused"
	}
	q.Record(step)
	return m
}

// What the origin of a step may have after its cause.
const (
	ofTarget = " (CNAME target)"
	ofGroups = "; client in "
)

// Cause returns the list, rule or group in the origin of a step of this directive.
func Cause(origin string) string {
	cause, _, _ := strings.Cut(origin, ofGroups)
	return strings.TrimSuffix(cause, ofTarget)
}

func block(q *plugin.Query, m match) (*wire.Msg, error) {
	q.Own, q.Source = true, Source
	q.Explain(wire.ExtendedErrorCodeBlocked, m.by)
	return response(m, q.Type).Message(q.Name, 0)
}

// shortLived returns copies of records that do not outlast a pause, or the start of a schedule, for long.
func shortLived(rrs []wire.RR) (out []wire.RR) {
	for _, rr := range rrs {
		rr = wire.Copy(rr)
		rr.Header().Ttl = min(rr.Header().Ttl, ttl)
		out = append(out, rr)
	}
	return out
}
