package cluster

import (
	"net/netip"
	"slices"
	"strings"
	"unsafe"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/packed"
	"nodenet/internal/state"
)

// zone holds the records of one cluster directive, derived from one
// state.View. It is immutable: queries read it without a lock. Zones that
// follow one another share what did not change.
//
// Names are lower-case and fully qualified. Every parent of a name up to its
// zone exists too (an empty non-terminal, RFC 8020).
type zone struct {
	view    *state.View // that it is derived from
	rev     uint64
	seq     uint64 // counts the zones of one directive
	static  uint64 // seq of the zone in which static names changed last
	opt     zoneOptions
	origins plugin.Zones
	denials []denial // by origin, and one for names that are a zone of their own
	names   *nameTable
	odd     bool // two services may share a name: see change

	lans      []lan             // those of origins that networks bring
	wildcards map[string]string // see wildcardsOf
}

// zoneOptions are the arguments and options of a cluster directive.
type zoneOptions struct {
	forward     plugin.Zones // zones for names, the first is used in PTR records
	reverse     plugin.Zones // zones for addresses
	pods        podMode
	ttl         uint32 // seconds
	noEndpoints bool
	ignoreEmpty bool         // a service without a ready backend has no names
	zonal       bool         // see zonal.go
	namespaces  []string     // empty: all
	ns          []netip.Addr // of the name server itself
	nsOnly      []netip.Addr // those of them that belong to nothing else, and point back to it
	others      others
}

// exposes reports whether the names of a namespace are served.
func (o *zoneOptions) exposes(namespace string) bool {
	return len(o.namespaces) == 0 || slices.Contains(o.namespaces, namespace)
}

// podMode selects the answer for <dashed address>.<namespace>.pod.
type podMode uint8

const (
	podsDisabled podMode = iota // nothing
	podsInsecure                // the address in the name, whatever it is
	podsVerified                // only an address that was given out in that namespace
)

// answer is the answer of a zone to a question. It belongs to the caller.
type answer struct {
	wire.Msg
	chase  string // a CNAME leads here, outside the zone
	origin string // that the name lies in
	yields bool   // see zone.yields
}

// lookup answers a question for a lower-case, fully qualified name. It
// follows CNAMEs inside the zone; a chain that is circular or too long fails
// (SERVFAIL). False: the zone has nothing to do with the
// name.
func (z *zone) lookup(name string, qtype uint16) (answer, bool) {
	a := answer{Msg: wire.Msg{MsgHdr: wire.MsgHdr{Authoritative: true}}}
	for depth := 0; ; depth++ {
		origin, n, ok := z.find(name)
		yields := ok && z.yields(name, n, qtype)
		if !ok || yields && depth > 0 {
			if depth == 0 {
				return answer{}, false
			}
			a.chase = name
			return a, true
		}
		if depth == 0 {
			a.origin, a.yields = origin, yields
		}
		if n == nil {
			a.Rcode = wire.RcodeNameError
			a.Ns = []wire.RR{z.soa(origin)}
			return a, true
		}
		if s := n.set(qtype); s != nil {
			a.Answer = append(a.Answer, z.records(name, s)...)
			if qtype == wire.TypeSRV {
				a.Extra = z.targets(a.Answer)
			}
			return a, true
		}
		alias := n.set(wire.TypeCNAME)
		if alias == nil {
			a.Ns = []wire.RR{z.soa(origin)}
			return a, true
		}
		if depth == plugin.MaxDepth {
			a.Rcode, a.Authoritative, a.Answer = wire.RcodeServerFailure, false, nil
			return a, true
		}
		rrs := z.records(name, alias)
		a.Answer = append(a.Answer, rrs...)
		name = plugin.Canonical(rrs[0].(*wire.CNAME).Target)
	}
}

// targets returns the addresses of the targets of SRV records.
func (z *zone) targets(srvs []wire.RR) (out []wire.RR) {
	seen := make(map[string]bool, len(srvs))
	for _, rr := range srvs {
		srv, ok := rr.(*wire.SRV)
		if !ok || seen[srv.Target] {
			continue
		}
		seen[srv.Target] = true
		n := z.names.get(srv.Target)
		if n == nil || z.yields(srv.Target, n, wire.TypeA) {
			continue
		}
		for _, t := range []uint16{wire.TypeA, wire.TypeAAAA} {
			if s := n.set(t); s != nil {
				out = append(out, z.records(srv.Target, s)...)
			}
		}
	}
	return out
}

// find returns the origin of a name and its node, which is nil when the name
// does not exist there. A static name outside the origins is a zone of its own.
func (z *zone) find(name string) (origin string, n *node, ok bool) {
	origin, n = z.origins.Match(name), z.names.get(name)
	if n == nil && origin != "" {
		n = z.implied(origin, name)
	}
	if n == nil {
		n = z.wildcard(name)
	}
	if n == nil {
		n = z.tasks(origin, name)
	}
	if origin != "" {
		return origin, n, true
	}
	if n != nil {
		return name, n, true
	}
	return "", nil, false
}

// holds reports whether the zone has records for a name, or decides that
// there are none.
func (z *zone) holds(name string) bool {
	_, n, _ := z.find(name)
	return n != nil
}

// soa makes the SOA of an origin, or of a name that is a zone of its own.
func (z *zone) soa(origin string) *wire.SOA {
	soa := plugin.SOA(origin, z.opt.ttl, uint32(z.rev))
	if l := z.lanAt(origin); l != nil {
		soa.Ns, soa.Mbox = plugin.Under("ns.dns", l.domain), plugin.Under("hostmaster", l.domain)
	} else if plugin.IsReverse(origin) && len(z.opt.forward) > 0 && slices.Contains(z.opt.reverse, origin) {
		soa.Ns, soa.Mbox = plugin.Under("ns.dns", z.opt.forward[0]), plugin.Under("hostmaster", z.opt.forward[0])
	}
	return soa
}

// implied returns the node of a name that is not in the table but follows from
// one that is, or nil.
func (z *zone) implied(origin, name string) *node {
	if n := z.workload(origin, name); n != nil {
		return n
	}
	if n := z.zonal(origin, name); n != nil {
		return n
	}
	return z.pod(origin, name)
}

// workload returns the node of the workload that the name of a service leads to
// when there is no such service: <workload>.<namespace>.svc.<zone> is what a
// resolver makes of the workload's bare name. The node has the name below pod.
func (z *zone) workload(origin, name string) *node {
	const svc, pod = ".svc.", ".pod."
	at := len(name) - len(origin) - len(svc)
	if origin == "." {
		at++
	}
	if at < 0 || len(name) > packed.MaxName || name[at:at+len(svc)] != svc {
		return nil
	}
	host, _, ok := strings.Cut(name[:at], ".") // the name of a container may have more labels
	if !ok {
		return nil
	}
	switch host {
	case "localhost", "wpad", "isatap":
		return nil // programs ask for these by themselves, and trust the machine that has taken the name
	}
	var buf [packed.MaxName]byte
	copy(buf[copy(buf[:], name[:at]):], pod)
	copy(buf[at+len(pod):], name[at+len(svc):])
	n := z.names.get(unsafe.String(&buf[0], len(name)))
	if n == nil || n.shown == 0 || z.names.get(serviceKey(name[:at])) != nil {
		return nil
	}
	return n
}

// podSuffix returns what the names of addresses end in, or "".
func (z *zone) podSuffix(origin string) string {
	switch {
	case z.opt.pods == podsDisabled || plugin.IsReverse(origin) || z.lanAt(origin) != nil:
		return ""
	case origin == ".":
		return ".pod."
	}
	return ".pod." + origin
}

// pod makes the node of <dashed address>.<namespace>.pod.<zone>, or nil.
func (z *zone) pod(origin, name string) *node {
	suffix := z.podSuffix(origin)
	if suffix == "" {
		return nil
	}
	rest, ok := strings.CutSuffix(name, suffix)
	if !ok {
		return nil
	}
	dashed, namespace, ok := strings.Cut(rest, ".")
	if !ok || z.names.get(namespaceKey(namespace)) == nil {
		return nil
	}
	addr, ok := parseDashed(dashed)
	if !ok || z.opt.pods == podsVerified && z.names.get(assignedKey(namespace, addr)) == nil {
		return nil
	}
	n := &node{name: name, sets: make([]rrset, 1), shown: 1}
	n.sets[0].qtype, n.sets[0].data = addressData(addr)
	return n
}

// namespaceKey, serviceKey and assignedKey are entries of the name table that no
// question reaches, because they do not end in a dot: a namespace that exists, a
// headless or empty service, whose name may not exist, and an address that is given out.
func namespaceKey(namespace string) string { return "=" + namespace }

func serviceKey(service string) string { return "$" + service }

func assignedKey(namespace string, a netip.Addr) string {
	b := a.As16()
	return "@" + namespace + "/" + string(b[:])
}

// dashed writes an address as one label: 10-244-1-5, 2001-db8--1.
func dashed(a netip.Addr) string {
	s := a.WithZone("").String()
	if strings.HasPrefix(s, "::") {
		s = "0" + s // no label begins with a dash
	}
	if strings.HasSuffix(s, "::") {
		s += "0"
	}
	return dashes.Replace(s)
}

var dashes = strings.NewReplacer(".", "-", ":", "-")

// parseDashed is the inverse of dashed.
func parseDashed(s string) (netip.Addr, bool) {
	sep := ":"
	if strings.Count(s, "-") == 3 && !strings.Contains(s, "--") {
		sep = "."
	}
	a, err := netip.ParseAddr(strings.ReplaceAll(s, "-", sep))
	if err != nil || a.Zone() != "" {
		return netip.Addr{}, false
	}
	return a.Unmap(), true
}
