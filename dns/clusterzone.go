package dns

import (
	"fmt"
	"net/netip"
	"slices"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/cluster"
	"nodenet/dns/plugin/forward"
	"nodenet/internal/health"
)

var clusterUnserved = health.Failure("dns-cluster-unserved")

// reportClusterZone adds a problem if workloads cannot resolve the zone that they search. Any server block replaces
// the default one, so that happens easily. A node without workloads may be a plain DNS server.
func (s *Server) reportClusterZone(r *health.Report) {
	l, v, at := s.live.Load(), s.applied.Load(), netip.AddrPortFrom(s.opt.Resolver, defaultPort)
	if v == nil || !at.IsValid() || l.servesCluster(at, s.searched+".") {
		return
	}
	needed := !slices.ContainsFunc(l.blocks, func(b *block) bool { return len(b.plugins) > 0 }) // nothing is served
	for range v.EndpointsOf(v.Self) {
		needed = true
		break
	}
	if needed {
		r.Add(clusterUnserved, s.searched,
			fmt.Sprintf("workloads cannot resolve names in %s: no server block serves them on %s", s.searched, at),
			"the Nodefile's server blocks replace the default one: add `cluster "+s.searched+
				"` to a block `.` without `bind`, and reload; a new cluster zone needs a restart")
	}
}

// servesCluster reports whether queries to an address reach a block that has the cluster's names in a zone, or that
// forwards this zone in particular.
func (l *live) servesCluster(at netip.AddrPort, zone string) (serves bool) {
	for _, a := range []netip.Addr{at.Addr(), netip.IPv4Unspecified(), netip.IPv6Unspecified()} {
		t := l.tables[site{addr: netip.AddrPortFrom(a, at.Port())}]
		if t == nil {
			continue
		}
		t.find(zone, func(b *block) bool {
			for c := range plugin.Select[*cluster.Cluster](b.plugins) {
				serves = serves || c.Serves(zone)
			}
			for f := range plugin.Select[*forward.Forward](b.plugins) {
				serves = serves || f.From() == zone || slices.Contains(b.zones, zone)
			}
			return len(b.views) == 0 // otherwise some clients get the next block
		})
		break
	}
	return serves
}
