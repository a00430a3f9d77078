package exposure

import (
	"cmp"
	"net/netip"
	"slices"
	"sort"
	"strings"

	"nodenet/api"
	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// workloads adds those of this node, with the ports that their policies allow.
func (w *walk) workloads() {
	named := policyPorts(w.View)
	for e := range w.View.EndpointsOf(w.View.Self) {
		nw := w.View.Network(e.Network)
		if nw == nil || e.Mode == spec.ModeHost || nw.OnLAN() && (e.Lease || w.Kind != fromLAN) {
			continue
		}
		for _, a := range e.Addrs {
			t := api.ExposureTarget{Kind: "workload", Name: e.Title(), To: access.Single(a)}
			if _, all := w.trace(a, anyProtocol, 0, 0); all || nw.OnLAN() && w.Prefix.Contains(a) {
				w.add(t)
				continue
			}
			for _, p := range w.openPorts(a, named) {
				t.Ports = ports(p.First, p.Last, p.Protocol)
				w.add(t)
			}
		}
	}
}

// namedPort is a range of ports in a policy.
type namedPort struct {
	spec.PolicyPort
	rank int // of its first mention
}

// policyPorts returns the ranges of ports that any policy names, sorted by protocol and first port.
func policyPorts(v *state.View) (all []namedPort) {
	known := map[spec.PolicyPort]bool{}
	for _, p := range v.Policies {
		for _, r := range slices.Concat(p.Ingress, p.Egress) {
			for _, port := range r.Ports {
				if !known[port] {
					known[port] = true
					all = append(all, namedPort{port, len(all)})
				}
			}
		}
	}
	slices.SortFunc(all, func(a, b namedPort) int {
		return cmp.Or(strings.Compare(a.Protocol, b.Protocol), cmp.Compare(a.First, b.First))
	})
	return all
}

// openPorts returns those of policyPorts whose first and last port the client reaches at an address, by rank.
func (w *walk) openPorts(a netip.Addr, named []namedPort) (open []namedPort) {
	if a.BitLen() != w.client.BitLen() {
		return nil
	}
	for len(named) > 0 {
		p := named[0]
		proto := word.ProtocolNumber(p.Protocol)
		v, first := w.trace(a, proto, p.First, 0)
		if v.Action != "accept" { // the rules refuse all ports up to LastPort
			named = named[sort.Search(len(named), func(i int) bool {
				return named[i].Protocol != p.Protocol || named[i].First > v.LastPort
			}):]
			continue
		}
		if _, last := w.trace(a, proto, p.Last, 0); first && last {
			open = append(open, p)
		}
		named = named[1:]
	}
	slices.SortFunc(open, func(a, b namedPort) int { return a.rank - b.rank })
	return open
}
