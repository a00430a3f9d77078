package cluster

import (
	"cmp"
	"context"
	"slices"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
)

// A LAN's domain may also exist on another server, such as a public one or a domain controller. Then only what the
// operator declared here comes first. For all else the other server does, so that its names keep resolving and no
// DHCP client takes one of them.

// others are the directives after `cluster` that may have names in a LAN's zone.
type others struct {
	holders []plugin.Holder
	local   forwarding // nil: nothing is forwarded
}

// forwarding is implemented by `local`.
type forwarding interface {
	ForwardedZone(name string) (zone string)
	Skips(name string, qtype uint16) bool
}

func (c *Cluster) othersIn(plugins []plugin.Named) (o others) {
	after := plugins[1+slices.IndexFunc(plugins, func(p plugin.Named) bool { return p.Plugin == plugin.Plugin(c) }):]
	o.holders = slices.Collect(plugin.Select[plugin.Holder](after))
	for l := range plugin.Select[forwarding](after) {
		o.local = l
	}
	return o
}

// forwarded returns the domain of a name that has upstreams of its own, or "".
func (o *others) forwarded(name string) string {
	if o.local == nil {
		return ""
	}
	return o.local.ForwardedZone(name)
}

// shared reports whether another server or directive may have a name of a LAN's zone, which may be nil.
func (z *zone) shared(l *lan, name string) bool {
	o := &z.opt.others
	switch {
	case l == nil:
		return false
	case l.local:
		return o.forwarded(name) != "" || plugin.Holds(o.holders, name)
	}
	return o.local != nil && o.local.Skips(name, wire.TypeA) || plugin.Holds(o.holders, name)
}

// deciding returns the records that determine the response for a type, or nil. The node may be nil.
func (n *node) deciding(qtype uint16) *rrset {
	if n == nil {
		return nil
	}
	return cmp.Or(n.set(qtype), n.set(wire.TypeCNAME), n.set(wire.TypeA), n.set(wire.TypeAAAA))
}

// provisional reports whether the records count only if no other server has their name.
func (s *rrset) provisional() bool {
	return s.layer == layerLANApex ||
		s.qtype != wire.TypePTR && (s.layer == layerLANWorkload || s.layer == layerLANLease)
}

// yields reports whether the directives after this one come first. n is the name's node, or nil.
func (z *zone) yields(name string, n *node, qtype uint16) bool {
	if qtype == wire.TypeDS && z.lanAt(name) != nil { // the parent zone has it
		return true
	}
	if s := n.deciding(qtype); s != nil && !s.provisional() {
		return false
	}
	// Outside the origins, an MX or TXT record must not hide the addresses of a public name.
	origin := z.origins.Match(name)
	return origin == "" || z.shared(z.lanAt(origin), name)
}

// stands reports whether the response of the later directives replaces that of the zone. A failure does: the name
// may exist there.
func stands(m *wire.Msg, own *answer) bool {
	switch {
	case m == nil || m.Rcode == wire.RcodeRefused:
		return false
	case m.Rcode != wire.RcodeNameError || len(m.Answer) > 0:
		return true
	}
	// Both deny the name. If the zone exists there, that SOA is the right one.
	return own.Rcode == wire.RcodeNameError && slices.ContainsFunc(m.Ns, func(rr wire.RR) bool {
		return rr.Header().Rrtype == wire.TypeSOA && plugin.InZone(own.origin, wire.CanonicalName(rr.Header().Name))
	})
}

// shows reports whether a client of a guest LAN may see a name: only the zones of that LAN alone are open to it.
func (z *zone) shows(guest, name string) bool {
	l := z.lanOf(name)
	return l != nil && l.network == guest
}

// isOfCluster reports whether a name is in the cluster's zone, or is the reverse name of an address on no LAN.
func (c *Cluster) isOfCluster(z *zone, name string) bool {
	return z.lanOf(name) == nil && (c.opt.forward.Match(name) != "" || plugin.IsReverse(name))
}

// hide responds to a guest as if the zone had no record of the name.
func (c *Cluster) hide(ctx context.Context, q *plugin.Query, z *zone, next plugin.Handler) (*wire.Msg, error) {
	if l := z.lanOf(q.Name); l != nil && l.local || c.opt.forward.Match(q.Name) != "" && !c.fall.Passes(q.Name) {
		q.Own, q.Source = true, "cluster"
		return plugin.NoSuchName(), nil
	}
	return next(ctx, q)
}

// confine removes what a response in a guest's own zone would reveal of other zones.
func (z *zone) confine(guest string, a *answer) {
	a.Extra = nil
	for i, rr := range a.Answer {
		if alias, ok := rr.(*wire.CNAME); ok && !z.shows(guest, alias.Target) {
			if i+1 < len(a.Answer) || len(a.Ns) > 0 { // it was followed
				a.Answer, a.Ns, a.Rcode, a.chase = a.Answer[:i+1], nil, wire.RcodeSuccess, alias.Target
			}
			return
		}
	}
	a.Answer = slices.DeleteFunc(a.Answer, func(rr wire.RR) bool {
		ptr, ok := rr.(*wire.PTR)
		return ok && !z.shows(guest, ptr.Ptr)
	})
	if len(a.Answer) == 0 {
		a.Ns = []wire.RR{z.soa(a.origin)}
	}
}
