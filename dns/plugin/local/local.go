// Package local answers names that mean the same everywhere, or nothing outside of a
// private network, instead of sending them to servers that cannot know them.
package local

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"sync"

	wire "github.com/miekg/dns"

	"nodenet/config"
	"nodenet/dns/plugin"
	"nodenet/spec"
)

const (
	localhost = "localhost."
	homeArpa  = "home.arpa."
	// resolverArpa has the encrypted resolvers that a client should use in place of the one that it asks.
	resolverArpa = "resolver.arpa."
)

// loopback are the addresses of localhost.
var loopback = []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1}), netip.IPv6Loopback()}

// empty are zones without records: RFC 6761 section 6.4, RFC 7686, RFC 9462.
var empty = plugin.Zones{"invalid.", "onion.", resolverArpa}

// reverse are the zones of addresses that are unique in one network only: RFC 6303, RFC
// 7793. They are empty but for the names of loopback addresses. The ranges of RFC 5737 for
// documentation are left out: labs play the internet with them.
var reverse = sync.OnceValue(func() (zones plugin.Zones) {
	for _, p := range []string{
		"0.0.0.0/8", "10.0.0.0/8", "100.64.0.0/10", "127.0.0.0/8", "169.254.0.0/16", "172.16.0.0/12",
		"192.168.0.0/16", "255.255.255.255/32", "::/128", "::1/128", "fd00::/8", "fe80::/10",
	} {
		zones = append(zones, plugin.ReverseZones(netip.MustParsePrefix(p))...)
	}
	return zones
})

// ttl of the answers, in seconds, as in RFC 6303 section 3.
const ttl = 10800

// root stands for the zone of single labels and of local-use top-level domains. They have no SOA of their own: one
// for `local` would make clients turn multicast DNS off.
const root = "."

// mode says which names the directive keeps from the upstreams.
type mode uint8

const (
	standard     mode = iota // private upstreams get private names
	strict                   // no upstream does
	loopbackOnly             // only the names of CoreDNS's `local`
	off                      // none, as in CoreDNS without `local`
)

// ofLoopback are the reverse zones that loopbackOnly keeps.
var ofLoopback = plugin.Zones{"0.in-addr.arpa.", "127.in-addr.arpa.", "255.in-addr.arpa."}

// Local is one directive.
type Local struct {
	mode      mode
	inFront   bool         // of the directives that have the names of guests
	served    plugin.Zones // that the Nodefile names, with other servers for them
	upstreams []forwarder  // of all other names
	clusters  []allocator
}

// allocator is implemented by `cluster`.
type allocator interface{ Allocates(netip.Addr) bool }

// forwarder is implemented by `forward`.
type forwarder interface {
	Forwarded() plugin.Zones
	Private() bool
	HasOnSite() bool
}

// Parse reads `local [strict|loopback|off]`.
func Parse(s *plugin.Setup, d config.Directive) plugin.Plugin {
	l := new(Local)
	if len(d.Args) == 0 {
		l = Implied(s)
	}
	s.Read(d, plugin.Args("local [strict|loopback|off]", func(args []string) error {
		modes := map[string]mode{"strict": strict, "loopback": loopbackOnly, "off": off}
		return plugin.Fields(args, plugin.Into(&l.mode, plugin.Choice(modes)))
	}))
	return l
}

// Implied returns the directive of a block that chooses no mode.
func Implied(s *plugin.Setup) *Local {
	if slices.Contains(s.Zones, root) || s.Renames { // all names of other zones are forwarded
		s.Deviates("private reverse names skip public and loopback upstreams; local-use names need a private upstream; " +
			"localhost.DOMAIN, .invalid and .onion are not forwarded")
	}
	if s.Compat {
		return &Local{mode: off}
	}
	return new(Local)
}

// OfCoreDNS returns what CoreDNS's `local` does at the front of a chain.
func OfCoreDNS() *Local { return &Local{mode: loopbackOnly, inFront: true} }

// Attach implements plugin.Attacher.
func (l *Local) Attach(e plugin.Env) {
	l.served = slices.DeleteFunc(slices.Clone(e.Zones), func(z string) bool { return z == root })
	l.clusters = slices.Collect(plugin.Select[allocator](e.Plugins))
	for f := range plugin.Select[forwarder](e.Plugins) {
		if f.Forwarded()[0] == root {
			l.upstreams = append(l.upstreams, f)
		} else {
			l.served = append(l.served, f.Forwarded()...)
		}
	}
}

// ForwardedZone returns the zone of a name that has a forward or a server block of its own, or "".
func (l *Local) ForwardedZone(name string) string { return l.served.Match(name) }

// zone returns the zone that decides about a query, or "". No exception applies to guests.
func (l *Local) zone(name string, qtype uint16, guest bool) string {
	switch {
	case guest && !l.inFront:
	case l.mode == off:
		return ""
	case l.mode == loopbackOnly && plugin.InZone(localhost, name):
		return localhost
	case l.mode == loopbackOnly:
		return ofLoopback.Match(name)
	}
	z := fixedZone(name)
	if z == "" {
		z = localUseZone(name, qtype)
		// A router, a domain controller or a cloud's resolver has such names.
		if z == "" || !guest && l.mode != strict && slices.ContainsFunc(l.upstreams, forwarder.Private) {
			return ""
		}
	}
	if !guest && l.ForwardedZone(name) != "" {
		return ""
	}
	return z
}

// fixedZone returns the zone of a name whose response is the same on every network, or "".
func fixedZone(name string) string {
	switch {
	case strings.HasSuffix(name, ".arpa.") && plugin.IsReverse(name):
		return reverse().Match(name)
	case strings.HasPrefix(name, localhost): // localhost.example.com: a search path was at work
		return name
	case plugin.InZone(localhost, name):
		return localhost
	}
	return empty.Match(name)
}

// localUseZone returns the zone of a single label or a local-use name, or "". Validating resolvers need the signed
// response for the DS of such a zone (RFC 8375 section 4), and the records of real top-level domains.
func localUseZone(name string, qtype uint16) string {
	plain := strings.TrimSuffix(name, ".")
	switch domain := spec.LocalUseDomain(plain); {
	case plain == "", plain == domain && qtype == wire.TypeDS:
		return ""
	case domain == "home.arpa":
		return homeArpa
	case domain != "":
		return root
	case strings.Contains(plain, "."), qtype == wire.TypeDS, qtype == wire.TypeDNSKEY,
		(qtype == wire.TypeNS || qtype == wire.TypeSOA) && plugin.IsTLD(name):
		return ""
	}
	return root
}

// isPrivateZone reports whether a result of Local.zone has names that differ from one network to the next. Docker
// forwards those to any upstream.
func isPrivateZone(zone string) bool {
	if slices.ContainsFunc(loopback, func(a netip.Addr) bool { return plugin.InZone(zone, plugin.ReverseName(a)) }) {
		return zone == root
	}
	return zone == homeArpa || slices.Contains(reverse(), zone)
}

// isForSite reports whether a query is for a private reverse name that a company's resolver or a router may have.
// The cluster's own addresses are not: that server may forward their zones to this one.
func (l *Local) isForSite(q *plugin.Query, zone string) bool {
	if l.mode != standard || q.Guest != "" || !plugin.IsReverse(zone) || !isPrivateZone(zone) {
		return false
	}
	addr, ok := plugin.ReverseAddr(q.Name)
	if ok && slices.ContainsFunc(l.clusters, func(c allocator) bool { return c.Allocates(addr) }) {
		return false
	}
	return slices.ContainsFunc(l.upstreams, forwarder.HasOnSite)
}

// Skips implements plugin.Bystander.
func (l *Local) Skips(name string, qtype uint16) bool { return l.zone(name, qtype, false) == "" }

// Serve implements plugin.Plugin.
func (l *Local) Serve(ctx context.Context, q *plugin.Query, next plugin.Handler) (*wire.Msg, error) {
	zone := l.zone(q.Name, q.Type, q.Guest != "")
	if zone == "" || q.Class != wire.ClassINET || q.Route == plugin.RouteDocker && l.mode != strict && isPrivateZone(zone) {
		return next(ctx, q)
	}
	if q.Route == plugin.RouteClient && l.mode != strict && len(l.upstreams) > 0 {
		return next(ctx, q)
	}
	if l.isForSite(q, zone) {
		onward := q.With(q.Msg.Question[0].Name, q.Type, q.Class)
		onward.OnSite = true
		if m, err := next(ctx, onward); m != nil || err != nil {
			q.Merge(onward)
			return m, err
		}
	}
	q.Own, q.Source = true, "local"
	if zone == root {
		return plugin.NoLocalName(q.Name), nil
	}
	m := new(wire.Msg)
	m.Authoritative = true
	soa := plugin.SOA(zone, ttl, 1)
	mayBeOnSite := l.mode == standard && isPrivateZone(zone) && slices.ContainsFunc(l.upstreams, forwarder.Private)
	if zone == homeArpa || mayBeOnSite { // the name may exist when that upstream is back
		soa = plugin.SOA(zone, plugin.DenialTTL, 1)
	}
	header := wire.RR_Header{Name: q.Name, Rrtype: q.Type, Class: wire.ClassINET, Ttl: ttl}
	switch {
	case q.Name == localhost && q.Type == wire.TypeSOA:
		m.Answer = []wire.RR{soa}
	case q.Name == localhost && q.Type == wire.TypeNS:
		m.Answer = []wire.RR{&wire.NS{Hdr: header, Ns: localhost}}
	case strings.HasPrefix(q.Name, localhost) || zone == localhost:
		for _, a := range loopback {
			if rr := plugin.Address(q.Name, a, ttl); rr.Header().Rrtype == q.Type {
				m.Answer = []wire.RR{rr}
			}
		}
	case slices.ContainsFunc(loopback, func(a netip.Addr) bool { return plugin.ReverseName(a) == q.Name }):
		if q.Type == wire.TypePTR {
			m.Answer = []wire.RR{&wire.PTR{Hdr: header, Ptr: localhost}}
		}
	case q.Name == zone && q.Type == wire.TypeSOA:
		m.Answer = []wire.RR{soa}
	case q.Name == zone && q.Type == wire.TypeNS:
		m.Answer = []wire.RR{&wire.NS{Hdr: header, Ns: soa.Ns}}
	case zone == resolverArpa: // no data, RFC 9462 section 6.4
	case q.Name != zone && !plugin.InZone(q.Name, plugin.ReverseName(loopback[0])): // else one is below it (RFC 8020)
		m.Rcode = wire.RcodeNameError
	}
	if len(m.Answer) == 0 {
		m.Ns = []wire.RR{soa}
	}
	return m, nil
}
