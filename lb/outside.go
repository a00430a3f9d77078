package lb

import (
	"maps"
	"net/netip"
	"slices"

	"nodenet/spec"
)

// outsiders are the backends of node ports and external addresses that are in none of the cluster's routed networks.
// Other firewalls need rules for them: see hostfw/outside.go.
type outsiders struct {
	uses   map[netip.Addr]int
	sorted []netip.Addr // the keys of uses; nil: not known
}

// count adds or takes away those of a service.
func (o *outsiders) count(env *environment, p *serviceState, d int) {
	for i := range p.frontends {
		f := &p.frontends[i]
		if !f.nodePort() && !slices.Contains(p.externals, f.VIP) {
			continue
		}
		for _, b := range f.Lasting {
			a := b.Addr()
			if spec.Within(a, env.l.ClusterPrefixes) || env.isLocal(a) || slices.Contains(env.l.NodeAddrs, a) {
				continue
			}
			if o.uses == nil {
				o.uses = make(map[netip.Addr]int)
			}
			if o.uses[a] += d; o.uses[a] == 0 {
				delete(o.uses, a)
			}
			o.sorted = nil
		}
	}
}

// list returns the addresses in order. The caller must not change them.
func (o *outsiders) list() []netip.Addr {
	if o.sorted == nil {
		o.sorted = slices.SortedFunc(maps.Keys(o.uses), netip.Addr.Compare)
	}
	return o.sorted
}
