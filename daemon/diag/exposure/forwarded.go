package exposure

import (
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/internal/access"
	"nodenet/internal/state"
	"nodenet/lb"
	"nodenet/spec"
	"nodenet/spec/word"
)

// anyProtocol is reserved for experiments (RFC 3692), so only a rule for all ports and protocols accepts it.
const anyProtocol = 253

// translated adds the first of some addresses at which a port is translated to a backend that accepts the client.
func (w *walk) translated(kind, name string, addrs []netip.Addr, p spec.PolicyPort, slots int) {
	self := w.View.NodeByID(w.View.Self)
	for _, a := range addrs {
		for slot := range slots {
			v, arrives := w.trace(self.Arrival(a), word.ProtocolNumber(p.Protocol), p.First, slot)
			if !v.DNAT {
				break
			}
			if arrives {
				w.add(api.ExposureTarget{Kind: kind, Name: name, To: access.Single(a), Ports: ports(p.First, p.Last, p.Protocol)})
				return
			}
		}
	}
}

func (w *walk) published() {
	for _, p := range w.View.Publishes {
		addrs, name := w.nodeAddrs(), p.Target.String()
		if p.HostAddr.IsValid() && !p.HostAddr.IsUnspecified() {
			addrs = []netip.Addr{p.HostAddr}
		}
		if e := w.View.WorkloadAt(p.Target); e != nil {
			name = e.Title()
		}
		if !p.HostAddr.IsLoopback() {
			w.translated("published", name, addrs, spec.PolicyPort{Protocol: p.Protocol, First: p.HostPort, Last: p.LastPort()}, 1)
		}
	}
}

func (w *walk) services() {
	own := w.nodeAddrs()
	for s := range w.View.Services() {
		slots := 0
		for i := range s.Backends {
			slots = min(slots+max(1, int(s.Backends[i].Weight)), lb.MaxSlots)
		}
		for _, p := range s.Ports {
			port := spec.PolicyPort{Protocol: p.Protocol, First: p.Port, Last: p.Last}
			if p.NodePort != 0 {
				w.translated("node-port", s.FullName(), own, spec.PolicyPort{Protocol: p.Protocol, First: p.NodePort}, slots)
			}
			for _, a := range s.Addresses {
				w.translated("external", s.FullName(), []netip.Addr{a}, port, slots)
				if inside := w.View.NodeByID(w.View.Self).Arrival(a); inside != a && w.Kind == fromLAN {
					w.translated("external", s.FullName(), []netip.Addr{inside}, port, slots)
				}
			}
			w.translated("service", s.FullName(), []netip.Addr{s.VIP, s.VIP6}, port, slots)
		}
	}
}

// beyond adds what the node forwards to: the workloads of other nodes, and its other LANs.
func (w *walk) beyond() {
	through := func(kind, name string, to netip.Prefix, note string) {
		if _, arrives := w.trace(spec.Last(to), anyProtocol, 0, 0); arrives {
			w.add(api.ExposureTarget{Kind: kind, Name: name, To: to, Note: note})
		}
	}
	for i := range w.View.Networks {
		nw := &w.View.Networks[i]
		if nw.OnLAN() || nw.Local() || nw.Internal || len(w.View.Nodes) == 1 || w.Kind == fromDevice {
			continue // other nodes list what a device reaches there
		}
		for _, p := range nw.Ranges() {
			through("network", nw.Name, p, "workloads of other nodes, as their policies allow")
		}
	}
	for _, s := range w.lans() {
		own := s.Interface == w.in || w.ViaRouter && s.Prefix.Contains(w.client)
		if !own && w.Kind != fromDevice && slices.ContainsFunc(w.Clients.Own, s.Prefix.Contains) {
			through("lan", s.Interface, s.Prefix, "the node routes to it")
		}
	}
}

// granted adds the LANs and the internet that a device reaches by this node's own interfaces.
func (w *walk) granted(d *state.DeviceView) {
	if self := w.View.NodeByID(w.View.Self); self != nil && len(d.Grants.HostPorts) > 0 {
		w.nodeAddr = w.View.NodeAddrFor(d.Device, self)
	}
	for _, r := range d.Routes {
		for _, p := range r.To {
			if _, arrives := w.trace(spec.Last(p), anyProtocol, 0, 0); !arrives || !r.Here {
				continue
			}
			if r.Exit {
				w.add(api.ExposureTarget{Kind: "internet", Name: r.Name, To: internets[0].all, Note: "the node is its exit node"})
				break
			}
			w.add(api.ExposureTarget{Kind: "lan", Name: w.towards(p.Addr().Next()), To: p, Note: "the node is its subnet router"})
		}
	}
}
