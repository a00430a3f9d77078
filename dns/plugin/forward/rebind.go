package forward

import (
	"net"
	"net/netip"
	"slices"
	"strings"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/spec"
)

// rebindFilter keeps public names from resolving to private addresses. With such a name, a web page could reach the
// machines of the LAN as its own origin (DNS rebinding).
type rebindFilter struct{ except plugin.Zones }

// covers reports whether the responses for a name are filtered. f may be nil.
func (f *rebindFilter) covers(name string) bool {
	if f == nil || isSingleLabel(name) {
		return false
	}
	return f.except.Match(name) == "" && spec.LocalUseDomain(strings.TrimSuffix(name, ".")) == ""
}

func isInternal(ip net.IP) bool {
	a, _ := netip.AddrFromSlice(ip)
	a = a.Unmap()
	thisHost := a.IsUnspecified() || a.Is4() && a.As4()[0] == 0
	return thisHost || a.IsPrivate() || a.IsLoopback() || a.IsLinkLocalUnicast() || sharedSpace.Contains(a)
}

// leadsInside reports whether a record has a private address, also as a hint.
func leadsInside(rr wire.RR) bool {
	var values []wire.SVCBKeyValue
	switch rr := rr.(type) {
	case *wire.A:
		return isInternal(rr.A)
	case *wire.AAAA:
		return isInternal(rr.AAAA)
	case *wire.HTTPS:
		values = rr.Value
	case *wire.SVCB:
		values = rr.Value
	}
	return slices.ContainsFunc(values, func(v wire.SVCBKeyValue) bool {
		switch v := v.(type) {
		case *wire.SVCBIPv4Hint:
			return slices.ContainsFunc(v.Hint, isInternal)
		case *wire.SVCBIPv6Hint:
			return slices.ContainsFunc(v.Hint, isInternal)
		}
		return false
	})
}

// apply returns a response, or an empty one in its place.
func (f *rebindFilter) apply(q *plugin.Query, r *wire.Msg) *wire.Msg {
	if !f.covers(q.Name) || !slices.ContainsFunc(slices.Concat(r.Answer, r.Extra), leadsInside) {
		return r
	}
	const why = "rebinding protection"
	q.Explain(wire.ExtendedErrorCodeBlocked, why)
	q.Record(plugin.Step{Plugin: "forward", Decision: "blocked", Origin: why})
	return new(wire.Msg)
}

// passes reports whether apply would surely leave a regular, packed response alone.
func (f *rebindFilter) passes(name string, a *arrival) bool {
	if !f.covers(name) {
		return true
	}
	for off := a.info.start; off < a.info.end; {
		r, _ := parseRecord(a.msg, off) // parseAnswer has read it
		switch r.rrType {
		case wire.TypeHTTPS, wire.TypeSVCB:
			return false
		case wire.TypeA, wire.TypeAAAA:
			if isInternal(a.msg[r.data:r.end]) {
				return false
			}
		}
		off = r.end
	}
	return true
}
