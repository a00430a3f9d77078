// Package search walks a workload's search path on the server.
package search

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
	"nodenet/dns/precedence"
)

// Search walks a workload's search path on the server, so that its first
// question gets the answer of the whole path:
//
//	web.other.apps.svc.cluster.local.      the first question of the path,
//	  └─ CNAME web.other.svc.cluster.local.  completed
//	       └─ A 10.96.0.7
//
// Any other name that the table of precedence gives to the cluster is answered by the cluster alone. The rest is
// answered as with the resolver option ndots:1: a single label is looked for in the path and then as it is, a longer name
// as it is and then in the path.
//
// A name of one label below the namespace is that of a service, and one below
// a service that of an endpoint. They are answered as they are, so that the
// name of a service that is gone never leads to a machine elsewhere that is
// called the same.
//
// The name that a walk ends at is the first that has an address, of either
// family, so that A and AAAA agree. The answer is put together for each
// question. The cache has only its parts, under their own names.
type Search struct {
	Zone string // of the path; empty: that of the cluster
	TTL  uint32 // of the alias, at most: a better name may come into being

	env     plugin.Env
	holders []plugin.Holder
	answers *packed.Store // to the first questions of paths
}

const (
	defaultTTL = 5       // seconds, as that of the cluster's names
	kept       = 1 << 14 // answers that are remembered at most

	// patience is how long an upstream may take for a name that the cluster has too, if the client is no workload.
	patience = 500 * time.Millisecond
)

// New makes the search of a zone.
func New(zone string, ttl uint32) *Search {
	return &Search{Zone: zone, TTL: ttl, answers: packed.NewStore(kept)}
}

// Parse reads `search [ZONE | off]`. With off there is no plugin.
func Parse(p *plugin.Setup, d config.Directive) plugin.Plugin {
	s := New("", 0)
	off := false
	ok := p.Read(d, plugin.Args("search [ZONE | off]", func(args []string) error {
		if off = slices.Equal(args, []string{"off"}); off || len(args) == 0 {
			return nil
		}
		zs, err := plugin.ParseZone(args[0])
		if err != nil || len(zs) != 1 || plugin.IsReverse(zs[0]) || zs[0] == "." {
			return fmt.Errorf("%s: not the zone of a search path, write e.g. `search %s` or `search off`", args[0],
				config.DefaultZone)
		}
		s.Zone, s.TTL = zs[0], defaultTTL
		return nil
	}))
	if !ok || off {
		return nil
	}
	return s
}

// Attach implements plugin.Attacher.
func (p *Search) Attach(e plugin.Env) {
	p.env = e
	p.holders = slices.Collect(plugin.Select[plugin.Holder](e.Plugins))
}

// part is the place of a question in a search.
type part uint8

const (
	notAsked   part = iota
	askedFirst      // the first name of the path
	askedBare       // a single label
	askedWhole      // a longer name as it is
)

// kind classifies a name that a workload of a namespace asks for, or with "" any
// other client. base is the name without its suffix, with the final dot.
func (p *Search) kind(name, ns string) (k part, base string) {
	if rest, ok := strings.CutSuffix(name, p.Zone); ok && (rest == "" || rest[len(rest)-1] == '.') {
		rest, ok = strings.CutSuffix(rest, ".svc.")
		if !ok || ns == "" || len(rest) < len(ns)+2 || rest[len(rest)-len(ns):] != ns || rest[len(rest)-len(ns)-1] != '.' {
			return notAsked, ""
		}
		if base = rest[:len(rest)-len(ns)]; strings.IndexByte(base, '.') == len(base)-1 {
			return notAsked, "" // a service
		}
		return askedFirst, base
	}
	switch strings.IndexByte(name, '.') {
	case 0: // the root
		return notAsked, ""
	case len(name) - 1:
		return askedBare, name
	}
	return askedWhole, name
}

// above returns the name of the service that a first question would be about
// if it were about an endpoint.
func above(name, base string) string {
	return name[strings.LastIndexByte(base[:len(base)-1], '.')+1:]
}

// Serve implements plugin.Plugin.
func (p *Search) Serve(ctx context.Context, q *plugin.Query, next plugin.Handler) (*wire.Msg, error) {
	if q.Class != wire.ClassINET {
		return next(ctx, q)
	}
	clients := p.env.Clients()
	if clients == nil {
		return next(ctx, q)
	}
	ns, search := clients.Namespace(q.Client.Addr())
	if !search || q.NoCluster {
		return next(ctx, q)
	}
	d := p.decide(ctx, q, q.Name)
	switch {
	case d.Exact || d.Undecided:
		return p.exact(ctx, q, &d), nil
	case q.Depth > 0, !isAddressType(q.Type) && (d.Row == precedence.World || plugin.InZone(p.Zone, q.Name)):
		return next(ctx, q)
	}
	if q.Guest != "" { // it sees only the zone of its LAN
		if kind, _ := p.kind(q.Name, ""); kind != askedBare {
			return next(ctx, q)
		}
		ns = ""
	}
	m, err := p.complete(ctx, q, next, clients, ns, &d)
	if m != nil && q.Own && clients.Multihomed(q.Name) {
		m.Answer = reachable(m.Answer, clients, q.Client.Addr())
	}
	return m, err
}

func isAddressType(qtype uint16) bool { return qtype == wire.TypeA || qtype == wire.TypeAAAA }

// reachable returns records in which containers have their addresses on the client's networks.
func reachable(rrs []wire.RR, clients packed.Clients, client netip.Addr) []wire.RR {
	rrs = slices.Clone(rrs)
	for i, rr := range rrs {
		if a := plugin.AddressOf(rr); a.IsValid() {
			rrs[i] = plugin.Address(rr.Header().Name, clients.Reachable(client, a), rr.Header().Ttl)
		}
	}
	return rrs
}

// complete answers for a client in the namespace ns.
func (p *Search) complete(ctx context.Context, q *plugin.Query, next plugin.Handler, clients packed.Clients,
	ns string, d *precedence.Decision) (*wire.Msg, error) {
	kind, base := p.kind(q.Name, ns)
	full := plugin.SearchPath(ns, p.Zone)
	path := full[:]
	if ns == "" {
		path = path[1:]
	}
	w := walk{Search: p, q: q, base: base}
	domain := ""
	if kind == askedBare {
		domain = clients.Domain(q.Client.Addr())
	}
	if d.Row != precedence.World && (kind == askedBare || kind == askedWhole) {
		return w.owned(ctx, d, domain), nil
	}
	switch kind {
	case askedFirst:
		asked := time.Now()
		m, err := w.first(ctx, path[1:], next, clients)
		if err == nil && q.Source == "search" && !w.personal {
			p.keep(q, m, w.found, clients, asked)
		}
		return m, err
	case askedBare:
		if ns != "" {
			w.through(ctx, path)
		}
		if w.inLAN(ctx, domain); w.found != nil {
			return w.answer(), nil
		}
		return next(ctx, q)
	case askedWhole:
		return w.whole(ctx, path, next)
	}
	return next(ctx, q)
}

// walk is one question on its way along a path.
type walk struct {
	*Search
	q    *plugin.Query
	base string // with the final dot

	found, empty         *wire.Msg // with an address; the first that exists without
	foundName, emptyName string
	broken               bool // a step failed: the search is undecided
	personal             bool // other clients of the namespace may get another answer
}

// inLAN looks for a single label in the domain of the client's network, if it has one. A service that the path has
// led to stays, and so does a record of the label itself. A machine that is in both zones gets its name in the LAN's.
func (w *walk) inLAN(ctx context.Context, domain string) {
	name := w.base + domain + "."
	if domain == "" || w.found != nil && !w.inCluster(name) || w.base == "localhost." ||
		plugin.Holds(w.holders, w.base) {
		return
	}
	if w.found == nil || slices.Equal(w.addresses(ctx, name), w.addresses(ctx, w.foundName)) {
		w.through(ctx, []string{domain + "."})
	}
}

// addresses returns those of a name in both families, sorted.
func (w *walk) addresses(ctx context.Context, name string) (list []netip.Addr) {
	for _, qtype := range []uint16{wire.TypeA, wire.TypeAAAA} {
		if r, err := w.q.Lookup(ctx, name, qtype); err == nil && r != nil {
			for _, rr := range r.Answer {
				list = append(list, plugin.AddressOf(rr))
			}
		}
	}
	slices.SortFunc(list, netip.Addr.Compare)
	return list
}

// whole answers a longer name as it is, and else from the path. A name that the cluster has does not depend on
// an upstream that works.
func (w *walk) whole(ctx context.Context, path []string, next plugin.Handler) (*wire.Msg, error) {
	ours := !isPublic(w.base) && slices.ContainsFunc(path, func(suffix string) bool { return w.inCluster(w.base + suffix) })
	asIs, before := ctx, len(w.q.EDE)
	if ours {
		var cancel context.CancelFunc
		asIs, cancel = context.WithTimeout(ctx, patience)
		defer cancel()
	}
	m, err := next(asIs, w.q)
	failed := err != nil || m != nil && (m.Rcode == wire.RcodeServerFailure || m.Rcode == wire.RcodeRefused)
	absent := err == nil && (m == nil || m.Rcode == wire.RcodeNameError && len(m.Answer) == 0)
	if after := len(w.q.EDE); absent || ours && (failed || w.q.Blocked()) {
		if w.through(ctx, path); w.found != nil {
			w.q.EDE = slices.Delete(w.q.EDE, before, after) // they are about the other answer
			return w.answer(), nil
		}
	}
	return m, err
}

// isPublic reports whether a name is in a top-level domain that no namespace hides.
func isPublic(name string) bool {
	dot := strings.LastIndexByte(name[:len(name)-1], '.')
	return dot > 0 && precedence.IsPublic(name[dot+1:len(name)-1])
}

// first answers the first question of a path, whose other suffixes are rest.
func (w *walk) first(ctx context.Context, rest []string, next plugin.Handler, clients packed.Clients) (*wire.Msg, error) {
	first, err := next(ctx, w.q)
	if err != nil || first == nil || len(first.Answer) > 0 ||
		first.Rcode != wire.RcodeNameError && first.Rcode != wire.RcodeSuccess {
		return first, err
	}
	if first.Rcode == wire.RcodeSuccess && w.otherFamily(ctx, w.q.Name) {
		return first, nil
	}
	s, err := w.q.Lookup(ctx, above(w.q.Name, w.base), w.q.Type)
	if err != nil || s == nil || s.Rcode != wire.RcodeNameError || len(s.Answer) > 0 {
		return first, nil // an alias that leads nowhere is a name too
	}
	explained := len(w.q.EDE)
	d := w.decide(ctx, w.q, w.base)
	owner, _, _ := strings.Cut(w.base, ".")
	w.personal = clients.Varies(owner) || d.Exact || d.Row != precedence.World && d.Row != precedence.Cluster
	switch {
	case d.Exact || d.Undecided:
		return w.exact(ctx, w.q, &d), nil
	case d.Row != precedence.World && !plugin.InZone(w.Zone, w.base): // a full name is the last of the path
		if m := w.owned(ctx, &d, ""); m.Rcode != wire.RcodeNameError {
			return m, nil
		}
	case isPublic(w.base):
		if w.asIs(ctx); w.found == nil && !w.broken {
			w.through(ctx, rest)
		}
	default:
		if w.through(ctx, rest); w.found == nil && !w.broken {
			w.asIs(ctx)
		}
	}
	switch {
	case w.found != nil:
	case w.broken:
		// It is true of the name that was asked. The client asks on, and
		// learns of the failure from the question that it is about.
		w.q.EDE = w.q.EDE[:explained]
		return first, nil
	case w.empty == nil || first.Rcode == wire.RcodeSuccess:
		w.q.Own, w.q.Source = true, "search"
		return first, nil
	default:
		w.found, w.foundName = w.empty, w.emptyName
	}
	return w.answer(), nil
}

// through looks for the name below each suffix until one has an address.
func (w *walk) through(ctx context.Context, suffixes []string) {
	for _, s := range suffixes {
		name := w.base + s
		if _, ok := wire.IsDomainName(name); !ok {
			continue
		}
		r := w.look(ctx, name)
		switch {
		case r == nil:
			w.broken = true
			return
		case r.Rcode == wire.RcodeNameError:
		case hasAddress(r) || w.otherFamily(ctx, name):
			w.found, w.foundName = r, name
			return
		case w.empty == nil:
			w.empty, w.emptyName = r, name
		}
	}
}

// asIs looks for the name itself, the last of the path. That it exists without data is
// an answer too.
func (w *walk) asIs(ctx context.Context) {
	r := w.look(ctx, w.base)
	if r == nil {
		w.broken = true
	} else if r.Rcode == wire.RcodeSuccess {
		w.found, w.foundName = r, w.base
	}
}

// look asks for a name. Nil: no server answered.
func (w *walk) look(ctx context.Context, name string) *wire.Msg {
	r, err := w.q.Lookup(ctx, name, w.q.Type)
	if err != nil || r == nil || r.Rcode != wire.RcodeSuccess && r.Rcode != wire.RcodeNameError {
		return nil
	}
	w.q.Record(plugin.Step{Plugin: "search", Decision: "tried", Name: name, Type: w.q.Type,
		Rcode: wire.RcodeToString[r.Rcode]})
	return r
}

// otherFamily reports whether a name has an address of the family that was
// not asked for.
func (w *walk) otherFamily(ctx context.Context, name string) bool {
	other := wire.TypeA
	if w.q.Type == wire.TypeA {
		other = wire.TypeAAAA
	}
	r, err := w.q.Lookup(ctx, name, other)
	return err == nil && r != nil && r.Rcode == wire.RcodeSuccess && hasAddress(r)
}

func hasAddress(m *wire.Msg) bool {
	return slices.ContainsFunc(m.Answer, func(rr wire.RR) bool {
		t := rr.Header().Rrtype
		return t == wire.TypeA || t == wire.TypeAAAA
	})
}

// answer leads from the name that was asked for to the one that was found.
func (w *walk) answer() *wire.Msg {
	w.q.Own, w.q.Source = true, "search"
	if w.q.Blocked() {
		w.q.Source = "blocklist"
	} else if w.q.Guest != "" && w.inCluster(w.foundName) {
		w.q.Source = "cluster" // private addresses from any other source are hidden from guests
	}
	m := &wire.Msg{Ns: w.found.Ns}
	m.Rcode = w.found.Rcode
	m.Authoritative = plugin.InZone(w.Zone, w.q.Name)
	m.Answer = w.q.Alias(w.foundName, w.found.Answer, w.TTL)
	return m
}
