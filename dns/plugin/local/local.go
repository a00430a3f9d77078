// Package local answers names that mean the same everywhere, or nothing outside of a
// private network, instead of sending them to servers that cannot know them.
package local

import (
	"context"
	"net/netip"
	"slices"
	"strings"

	wire "github.com/miekg/dns"

	"nodenet/config"
	"nodenet/dns/plugin"
)

const localhost = "localhost."

// loopback are the addresses of localhost.
var loopback = []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1}), netip.IPv6Loopback()}

// empty are zones without names: RFC 6761 section 6.4, RFC 7686.
var empty = plugin.Zones{"invalid.", "onion."}

// reverse are the zones of addresses that are unique in one network only: RFC 6303, RFC
// 7793. They are empty but for the names of loopback addresses. The ranges of RFC 5737 for
// documentation are left out: labs play the internet with them.
var reverse = func() (zones plugin.Zones) {
	for _, p := range []string{
		"0.0.0.0/8", "10.0.0.0/8", "100.64.0.0/10", "127.0.0.0/8", "169.254.0.0/16", "172.16.0.0/12",
		"192.168.0.0/16", "255.255.255.255/32", "::/128", "::1/128", "fd00::/8", "fe80::/10",
	} {
		zones = append(zones, plugin.ReverseZones(netip.MustParsePrefix(p))...)
	}
	return zones
}()

// ttl of the answers, in seconds, as in RFC 6303 section 3.
const ttl = 10800

// Local is one directive.
type Local struct {
	served plugin.Zones // that the Nodefile names, with other servers for them
}

// Parse reads `local`.
func Parse(s *plugin.Setup, d config.Directive) plugin.Plugin {
	s.Read(d, plugin.Bare("local"))
	return new(Local)
}

// Attach implements plugin.Attacher.
func (l *Local) Attach(e plugin.Env) {
	l.served = append(l.served, e.Zones...)
	for f := range plugin.Select[interface{ From() string }](e.Plugins) { // forward
		l.served = append(l.served, f.From())
	}
}

// zone returns the zone that decides about a name, or "".
func (l *Local) zone(name string) string {
	var z string
	switch {
	case strings.HasSuffix(name, ".arpa."):
		z = reverse.Match(name)
	case strings.HasPrefix(name, localhost): // localhost.example.com: a search path was at work
		z = name
	case plugin.InZone(localhost, name):
		z = localhost
	default:
		z = empty.Match(name)
	}
	if z == "" || len(l.served.Match(name)) > len(".") {
		return ""
	}
	return z
}

// Skips implements plugin.Bystander.
func (l *Local) Skips(name string, _ uint16) bool { return l.zone(name) == "" }

// Serve implements plugin.Plugin.
func (l *Local) Serve(ctx context.Context, q *plugin.Query, next plugin.Handler) (*wire.Msg, error) {
	zone := l.zone(q.Name)
	if zone == "" || q.Class != wire.ClassINET {
		return next(ctx, q)
	}
	q.Own, q.Source = true, "local"
	m := new(wire.Msg)
	m.Authoritative = true
	soa := plugin.SOA(zone, ttl, 1)
	header := wire.RR_Header{Name: q.Name, Rrtype: q.Type, Class: wire.ClassINET, Ttl: ttl}
	switch {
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
	case q.Name != zone && !plugin.InZone(q.Name, plugin.ReverseName(loopback[0])): // else one is below it (RFC 8020)
		m.Rcode = wire.RcodeNameError
	}
	if len(m.Answer) == 0 {
		m.Ns = []wire.RR{soa}
	}
	return m, nil
}
