package dns

import (
	"encoding/json"
	"net"
	"net/http"
	"net/netip"
	"strconv"

	"nodenet/internal/access"
	"nodenet/internal/state"
)

// targetGroup is an element of Prometheus's HTTP service discovery.
type targetGroup struct {
	Targets []netip.AddrPort  `json:"targets"`
	Labels  map[string]string `json:"labels"`
}

// serveTargets lists the cluster's nodes, with the port that received the request.
func (s *Server) serveTargets(w http.ResponseWriter, r *http.Request) {
	v := s.applied.Load()
	local, _ := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	switch {
	case !s.trusts(r):
		http.Error(w, "only trusted clients may list the nodes, and not through a proxy: see `nodectl trust ls`",
			http.StatusForbidden)
	case v == nil || len(v.Nodes) == 0: // after an error Prometheus keeps its targets, after an empty list it does not
		http.Error(w, "this node has no cluster state yet", http.StatusServiceUnavailable)
	default:
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(targets(v.Nodes, local.AddrPort().Port())) // the client hung up
	}
}

// trusts reports whether a request is from a trusted client. Behind a public ingress route, every client seems to be.
func (s *Server) trusts(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	if err != nil || r.Header.Get("X-Forwarded-For") != "" || r.Header.Get("Forwarded") != "" {
		return false
	}
	a, clients := from.Addr().Unmap().WithZone(""), s.nearby.clients.Load()
	return a.IsLoopback() || clients != nil && clients.Allows(a, access.PrivateRoutes)
}

// targets includes dead nodes: a target that disappears raises no alert.
func targets(nodes []state.NodeView, port uint16) []targetGroup {
	named := map[string]int{}
	for i := range nodes {
		named[nodes[i].Name]++
	}
	out := []targetGroup{}
	for i := range nodes {
		n := &nodes[i]
		if !n.Advertise.IsValid() {
			continue
		}
		instance := n.Name
		if named[n.Name] > 1 { // a new machine with the name of a dead one
			instance += "-" + n.ID.Short()
		}
		out = append(out, targetGroup{[]netip.AddrPort{netip.AddrPortFrom(n.Advertise, port)}, map[string]string{
			"instance": instance, "__meta_nodenet_zone": n.Zone,
			"__meta_nodenet_drained": strconv.FormatBool(n.Drain != nil),
		}})
	}
	return out
}
