package node

import (
	"nodenet/api"
	"nodenet/daemon/controller/traffic"
)

// historySources are the counters whose last hour the daemon keeps.
func (n *Node) historySources() []*traffic.Source {
	return []*traffic.Source{{Read: n.serviceCounters}, {Read: n.routeCounters}, {Read: n.dnsCounters}}
}

func (n *Node) serviceCounters() map[traffic.Key]uint64 {
	list, err := n.lb.Traffic()
	if err != nil || list == nil { // nil: the balancer has no state yet
		return nil
	}
	out := map[traffic.Key]uint64{}
	for _, s := range list {
		out[traffic.Key{Name: api.SeriesConnections, Service: s.Service}] = s.Connections
		out[traffic.Key{Name: api.SeriesBytes, Service: s.Service}] = s.Bytes
	}
	return out
}

func (n *Node) routeCounters() map[traffic.Key]uint64 {
	out := map[traffic.Key]uint64{}
	known := n.ingress.EachCount(func(route, class string, count uint64) {
		out[traffic.Key{Name: api.SeriesRequests, Route: route}] += count
		if class == "5xx" {
			out[traffic.Key{Name: api.SeriesErrors, Route: route}] += count
		}
	})
	if !known {
		return nil
	}
	return out
}

func (n *Node) dnsCounters() map[traffic.Key]uint64 {
	return map[traffic.Key]uint64{{Name: api.SeriesQueries}: n.dns.Status().Queries}
}
