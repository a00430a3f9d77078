package dns

import (
	"context"
	"net/netip"
	"slices"
	"strings"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/internal/state"
	"nodenet/spec"
)

// A device gets other addresses for two kinds of names, since the usual ones lie outside its tunnel:
//
//	the host of an ingress route   the resolver's address, where the ingress of its node listens too
//	NODE.node.ZONE                 the node's address on the device's network

// routeTTL is short, because the responses are wrong once the client leaves its tunnel or LAN.
const routeTTL = 5

func (s *Server) isDevice(a netip.Addr) bool {
	v := s.applied.Load()
	return v != nil && v.DeviceRange.Contains(a)
}

// serveDevice runs the chain for a client in the range of the devices.
func (s *Server) serveDevice(ctx context.Context, q *query) (*wire.Msg, error) {
	c := s.clients.Load()
	d := c.view.DeviceAt(q.Client.Addr().Unmap())
	resolver := slices.IndexFunc(c.resolver, netip.Addr.Is4)
	// An HTTPS record could have address hints. Other types, such as MX, are not about the ingress.
	locates := slices.Contains([]uint16{wire.TypeA, wire.TypeAAAA, wire.TypeHTTPS}, q.Type)
	if d != nil && resolver >= 0 && locates && servedInTunnel(c.view, d, strings.TrimSuffix(q.Name, ".")) {
		m := &wire.Msg{MsgHdr: wire.MsgHdr{Authoritative: true}}
		if q.Type == wire.TypeA {
			m.Answer = []wire.RR{plugin.Address(q.Name, c.resolver[resolver], routeTTL)}
		}
		q.Own, q.Source = true, "cluster"
		q.Record(plugin.Step{Plugin: q.Source, Decision: "an ingress route of device " + d.Name})
		return m, nil
	}
	m, err := q.block.chain(ctx, &q.Query)
	if d != nil && m != nil && len(d.Grants.HostPorts) > 0 {
		m = withNodeAddrs(c.view, d, m, ".node."+s.searched+".")
	}
	return m, err
}

// servedInTunnel reports whether a host name has a route that a device uses inside its tunnel.
func servedInTunnel(v *state.View, d *state.DeviceView, host string) bool {
	_, parent, _ := strings.Cut(host, ".")
	names := []string{host}
	if !isEndpointName(v, host) { // a device that resolves its endpoint again would lose its tunnel
		names = append(names, "*."+parent)
	}
	for _, name := range names {
		named := func(r *spec.IngressRoute) bool { return r.Host == name }
		if slices.ContainsFunc(v.Ingress, named) { // its own routes come before those of a wildcard
			return slices.ContainsFunc(v.Ingress, func(r *spec.IngressRoute) bool { return named(r) && v.NeedsTunnelFor(d.Device, r) })
		}
	}
	return false
}

// isEndpointName reports whether a host name is the `endpoint` of a node.
func isEndpointName(v *state.View, host string) bool {
	named := func(endpoint string) bool { return strings.HasPrefix(endpoint, host+":") }
	for i := range v.Nodes {
		if w := v.Nodes[i].WireGuard; w != nil && slices.ContainsFunc(w.Names, named) {
			return true
		}
	}
	return false
}

// withNodeAddrs replaces the addresses of nodes in a response, which may be shared.
func withNodeAddrs(v *state.View, d *state.DeviceView, m *wire.Msg, suffix string) *wire.Msg {
	out := *m
	out.Answer = nil
	for _, rr := range m.Answer {
		h := rr.Header()
		name, ofNode := strings.CutSuffix(strings.ToLower(h.Name), suffix)
		i := slices.IndexFunc(v.Nodes, func(n state.NodeView) bool { return ofNode && n.Name == name })
		if i < 0 || !plugin.AddressOf(rr).IsValid() {
			out.Answer = append(out.Answer, rr)
		} else if a := v.NodeAddrFor(d.Device, &v.Nodes[i]); a.IsValid() && h.Rrtype == wire.TypeA {
			out.Answer = append(out.Answer, plugin.Address(h.Name, a, h.Ttl))
		}
	}
	return &out
}
