package search

import (
	"context"
	"slices"
	"strings"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/precedence"
	"nodenet/spec/word"
)

// decide asks the table of precedence about a fully qualified name.
func (p *Search) decide(ctx context.Context, q *plugin.Query, name string) precedence.Decision {
	inZone := plugin.InZone(p.Zone, name)
	if q.Guest != "" || q.Depth > 0 && !inZone {
		return precedence.Decision{}
	}
	d := p.env.Decide(ctx, p.Zone, precedence.Query{From: q.Client.Addr(), Name: name[:len(name)-1], Type: q.Type,
		Completed: q.Depth > 0 || name != q.Name && inZone, Traced: q.Trace != nil, Project: precedence.ProjectIn(q.Msg)})
	if d.Row == precedence.Cluster && !inZone && plugin.Holds(p.holders, name) { // a static record, a hosts or zone file
		return precedence.Decision{}
	}
	if q.Trace != nil && d.Row != precedence.World && (!inZone || d.Exact) {
		decision := "name of " + d.Row.String()
		if d.EndsSearch {
			decision = "search ended"
		}
		q.Record(plugin.Step{Plugin: "search", Decision: decision, Name: name, Type: q.Type, Origin: describe(&d)})
	}
	return d
}

// describe names the owner for a trace.
func describe(d *precedence.Decision) string {
	var titles []string
	shown := d.Serving
	if len(shown) == 0 {
		shown = d.Owner
	}
	for _, h := range shown {
		if h.Title != "" && !slices.Contains(titles, h.Title) {
			titles = append(titles, h.Title)
		}
	}
	owner := "container " + word.List(titles, 3)
	switch {
	case d.Undecided:
		return "unknown until the runtime has described the client"
	case d.EndsSearch:
		return "the search for a name whose owner is stopped"
	case d.Service:
		return "service " + d.Name + "." + d.Namespace
	case len(titles) == 0 && d.IsStopped():
		return "a workload that is not ready, or on a dead node"
	case len(titles) == 0:
		return ""
	case d.IsStopped():
		return owner + ", which is stopped or on a dead node, and keeps the name until it is removed"
	}
	return owner
}

// exact answers with the addresses of a decision, where the zone has others.
func (p *Search) exact(ctx context.Context, q *plugin.Query, d *precedence.Decision) *wire.Msg {
	if d.Service && !d.Undecided {
		return (&walk{Search: p, q: q}).owned(ctx, d, "")
	}
	q.Own = true
	q.Source = "search"
	m := new(wire.Msg)
	m.Authoritative = plugin.InZone(p.Zone, q.Name)
	if d.Fails() {
		m.Rcode = wire.RcodeNameError // after SERVFAIL, Docker would query its next server
	} else {
		m.Answer = plugin.Addresses(q.Name, q.Type, d.Addrs(""), p.TTL)
	}
	if len(m.Answer) > 0 || !m.Authoritative { // without a SOA, no client caches the denial
		return m
	}
	if soa, err := q.Lookup(ctx, p.Zone, wire.TypeSOA); err == nil && soa != nil {
		m.Ns = soa.Answer
	}
	return m
}

// owned answers for a name that the cluster has under another one. No upstream gets it.
func (w *walk) owned(ctx context.Context, d *precedence.Decision, domain string) *wire.Msg {
	full := d.FullName(strings.TrimSuffix(w.Zone, "."))
	r := w.look(ctx, full)
	if r == nil {
		return plugin.Refusal(wire.RcodeServerFailure)
	}
	if r.Rcode == wire.RcodeNameError {
		w.q.Own = true
		w.q.Source = "search"
		return plugin.Refusal(wire.RcodeNameError)
	}
	w.found = r
	w.foundName = full
	w.inLAN(ctx, domain)
	return w.answer()
}
