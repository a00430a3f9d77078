package hosts

import (
	"context"
	"net/netip"
	"slices"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
)

// The default block serves /etc/hosts although nobody has asked for that. So the file hides no other record type.

// upstreamTime is how long they may take for a name of the file, which must also resolve without them.
const upstreamTime = 1500 * time.Millisecond

// fromUpstream returns the response of the next directives for a name with some addresses in the file, if the client
// gets that instead; otherwise nil.
func (h *hosts) fromUpstream(ctx context.Context, q *plugin.Query, addrs []netip.Addr, next plugin.Handler) *wire.Msg {
	if !h.isDefault || !yields(q, addrs) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, upstreamTime)
	defer cancel()
	onward := q.With(q.Msg.Question[0].Name, q.Type, q.Class)
	m, err := next(ctx, onward)
	if err != nil || m == nil || m.Rcode != wire.RcodeSuccess {
		return nil
	}
	// An alias alone would lead caches away from the file's address.
	wanted := func(rr wire.RR) bool { return rr.Header().Rrtype == q.Type }
	if !slices.ContainsFunc(m.Answer, wanted) {
		return nil
	}
	q.Merge(onward)
	return m
}

// yields reports whether the upstreams precede the file for a query.
func yields(q *plugin.Query, addrs []netip.Addr) bool {
	if wire.CountLabel(q.Name) == 1 {
		return false
	}
	blocked := !slices.ContainsFunc(addrs, func(a netip.Addr) bool { return !a.IsLoopback() && !a.IsUnspecified() })
	switch q.Type {
	case wire.TypeA:
		return !blocked && !slices.ContainsFunc(addrs, netip.Addr.Is4)
	case wire.TypeAAAA:
		return !blocked && !slices.ContainsFunc(addrs, netip.Addr.Is6)
	case wire.TypeHTTPS, wire.TypeSVCB: // they have addresses too
		return !blocked
	}
	return true
}
