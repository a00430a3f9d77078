package policy

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Evaluate applies the isolation of networks and the policies of a view to a new
// connection between two addresses. The destination is a backend's, not a
// service's. The nodes of the result are IDs. It reads the whole view: it is for
// people, and for tests of the balancer's rules, with which it shares no code.
func Evaluate(v *state.View, src netip.Addr, dst netip.AddrPort, proto uint8) api.PolicyResult {
	dst = netip.AddrPortFrom(v.Unalias(dst.Addr()), dst.Port())
	r := api.PolicyResult{From: src, To: dst}
	client, server := endAt(v, src), endAt(v, dst.Addr())
	switch a, b := client.network, server.network; {
	case client.device != nil || server.device != nil:
		r.Networks = confined(client, server, proto, dst.Port())
	case a == b:
	case a != nil && a.Internal && len(server.nodes) == 0:
		r.Networks = fmt.Sprintf("network %s is internal", a.Name)
	case len(client.nodes) > 0 || b == nil:
	case b.Internal:
		r.Networks = fmt.Sprintf("network %s is internal", b.Name)
	case a != nil && !slices.Contains(a.Peers, b.Name) && !slices.Contains(b.Peers, a.Name):
		r.Networks = fmt.Sprintf("networks %s and %s are not peers", a.Name, b.Name)
	}
	r.Egress = evaluate(v, spec.Egress, client, server, proto, dst.Port())
	r.Ingress = evaluate(v, spec.Ingress, server, client, proto, dst.Port())
	if e := server.endpoint; e != nil && slices.Contains(client.nodes, e.Owner) {
		r.Ingress.Allowed, r.Ingress.By = true, "its own node"
	}
	r.Allowed = r.Networks == "" && r.Egress.Allowed && r.Ingress.Allowed
	return r
}

// confined returns why a connection from or to a device is dropped before any policy; empty: it is not.
func confined(client, server end, proto uint8, port uint16) string {
	device, other := client.device, server
	if device == nil {
		device, other = server.device, client
	}
	switch {
	case client.device == nil && slices.Contains(client.nodes, device.Node):
		return ""
	case client.device != nil && len(server.nodes) > 0 && device.ReachesPort(proto, port):
		if server.network != nil && !server.network.OnLAN() || slices.Contains(server.nodes, device.Node) ||
			device.RouteTo(server.addr) != nil {
			return ""
		}
		return fmt.Sprintf("%s is on no LAN of device %s: use the node's name", server.addr, device.Name)
	case client.device != nil && len(server.nodes) > 0 && len(device.Grants.HostPorts) > 0:
		return fmt.Sprintf("device %s has no grant for this port of a node", device.Name)
	case client.device != nil && len(server.nodes) > 0:
		return fmt.Sprintf("device %s reaches no node", device.Name)
	case client.device != nil && device.RouteTo(server.addr) != nil:
		return device.RouteTo(server.addr).Problem
	case other.network == nil || !device.Reaches(&other.network.Network):
		return fmt.Sprintf("%s is in no network of device %s", other.addr, device.Name)
	}
	return ""
}

// end is what has the address at one end of a connection.
type end struct {
	addr     netip.Addr
	endpoint *state.EndpointView // nil: no workload
	device   *state.DeviceView   // nil: the endpoint is none
	network  *state.NetworkView  // nil: none of ours
	nodes    []state.NodeID      // several where each node has the network for itself
}

func endAt(v *state.View, a netip.Addr) end {
	e := end{addr: a, endpoint: v.WorkloadAt(a)}
	if e.endpoint != nil && e.endpoint.Kind == state.EndpointDevice {
		e.device = v.Device(e.endpoint.Name)
	}
	for i := range v.Networks {
		if n := &v.Networks[i]; e.network == nil && n.Has(a) {
			e.network = n
		}
	}
	for i := range v.Nodes {
		if n := &v.Nodes[i]; slices.Contains(v.AddrsOf(n), a) {
			e.nodes = append(e.nodes, n.ID)
		}
	}
	return e
}

const untilLabels = " (until its labels arrive)"

// evaluate applies the policies of one end, self, to a connection with peer.
func evaluate(v *state.View, d spec.Direction, self, peer end, proto uint8, port uint16) (s api.PolicySide) {
	e := self.endpoint
	if e == nil {
		return api.PolicySide{Allowed: true, By: "no endpoint"}
	}
	s.Endpoint, s.Node = e.FullName(), string(e.Owner)
	if self.addr == peer.addr {
		s.Allowed, s.By = true, "itself"
		return s
	}
	is := v.IsolationOf(e.Endpoint, d)
	switch {
	case e.IsClosedPod():
		s.Isolated = []string{"Kubernetes" + untilLabels}
		return s
	case is.Unknown:
		s.Isolated = []string{"default" + untilLabels}
		return s
	case !is.Any():
		s.Allowed, s.By = true, "no policy for its "+d.String()
		return s
	}
	flow := state.PolicyFlow{Peer: peer.addr, PeerWorkload: peer.endpoint, PeerIsNode: len(peer.nodes) > 0,
		Destination: e, Protocol: proto, Port: port}
	if d == spec.Egress {
		flow.Destination = peer.endpoint
	}
	// After a denial, Isolated names only what denies.
	labelAllows := is.LabelAllows(&flow)
	storedAllow := is.StoredAllow(&flow, d)
	s.Allowed = labelAllows && storedAllow
	var by []string
	if is.Label != nil && (s.Allowed || !labelAllows) {
		s.Isolated = append(s.Isolated, state.LabelOf(is.Label).Title())
		by = append(by, s.Isolated[0])
	}
	if s.Allowed || !storedAllow {
		for _, p := range is.Stored {
			s.Isolated = append(s.Isolated, p.FullName())
		}
		for _, p := range is.Awaited {
			s.Isolated = append(s.Isolated, p.FullName()+untilLabels)
		}
	}
	if !s.Allowed {
		return s
	}
	for _, p := range is.Stored {
		if i := flow.AllowedBy(p, d); i >= 0 {
			by = append(by, fmt.Sprintf("policy %s, %s %d", p.FullName(), d, i+1))
			break
		}
	}
	s.By = strings.Join(by, ", and ")
	return s
}
