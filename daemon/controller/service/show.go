package service

import (
	"cmp"
	"context"
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/spec"
)

// List lists all services with their backends.
func (ss *Services) List(sn *state.Snapshot) []api.Service {
	out := []api.Service{}
	v := sn.View()
	announced := ss.announced()
	for s := range v.Services() {
		a := serviceOf(sn, v, s)
		a.Announced = announcementsOf(s, announced)
		out = append(out, a)
	}
	return out
}

// Show returns one service. With count it asks all nodes for the connections of
// its backends.
func (ss *Services) Show(ctx context.Context, name string, count bool) (*api.Service, error) {
	sn := ss.Store.Snapshot()
	v := sn.View()
	s := v.Service(spec.KeyOf(name))
	if s == nil {
		return nil, noService(name)
	}
	out := serviceOf(sn, v, s)
	out.Announced = announcementsOf(s, ss.announced())
	ss.markEjected(s, &out)
	if count {
		ss.countConns(ctx, v, s, &out)
	}
	return &out, nil
}

// markEjected gives each backend the first of its ejections.
func (ss *Services) markEjected(s *state.ServiceView, out *api.Service) {
	if ss.Ejections == nil {
		return
	}
	for _, e := range ss.Ejections() {
		if e.Service != s.Key() {
			continue
		}
		for i := range s.Backends {
			b := &s.Backends[i]
			port := out.Backends[i].Port // explicit backends may share an address
			if b.IsAt(e.Addr.Addr()) && (port == 0 || port == e.Addr.Port()) {
				out.Backends[i].Ejected = cmp.Or(out.Backends[i].Ejected, "route "+e.Route+": "+e.Why)
			}
		}
	}
}

func serviceOf(sn *state.Snapshot, v *state.View, s *state.ServiceView) api.Service {
	a := api.Service{Service: s.Service, Backends: []api.ServiceBackend{}}
	a.VIP, a.VIP6, a.Ports = s.VIP, s.VIP6, s.Ports
	a.Ready, a.Total = s.Count()
	choice := placement.ChoiceAt(v, v.Self, spec.PolicyAll)
	choice4 := choice.For(s, placement.OfVersion(netip.IPv4Unspecified()))
	choice6 := choice.For(s, placement.OfVersion(netip.IPv6Unspecified()))
	for i := range s.Backends {
		b := &s.Backends[i]
		shown := backendOf(sn, v, s, b)
		shown.PathFault = choice6.Avoids(b)
		if b.Addr.Is4() {
			shown.PathFault = choice4.Avoids(b)
		}
		a.Backends = append(a.Backends, shown)
	}
	return a
}

func backendOf(sn *state.Snapshot, v *state.View, s *state.ServiceView, b *state.BackendOf) api.ServiceBackend {
	out := api.ServiceBackend{
		Addr: b.Addr, Name: backendName(v, b), Endpoint: b.Endpoint, Ready: b.Ready, Why: b.Why,
		Weight: int(cmp.Or(b.Declared, b.Weight, 1)), Failed: b.Failed, Share: int(b.Step) * 100 / state.Steps,
	}
	for i, target := range b.Targets {
		out.Ports = append(out.Ports, spec.Port{Name: s.Ports[i].Name, Protocol: s.Ports[i].Protocol, Port: target})
	}
	if e := v.Endpoint(b.Node, b.Endpoint); e != nil {
		out.Names = e.Names()
	}
	if b.Endpoint == "" {
		out.Port = portOfKey(b.Key)
	}
	if nv := v.NodeByID(b.Node); nv != nil {
		out.Zone = nv.Zone
	}
	if b.Node != "" {
		out.Node = v.NodeName(b.Node)
	}
	if s.Source == spec.FromKubernetes && b.Host != "" {
		out.Node = v.NodeName(b.Host)
		if pods := v.EndpointsAt(b.Addr); len(pods) == 1 && pods[0].IsPod() {
			out.Name = pods[0].Name
		}
	}
	if b.Site != nil && b.Site.Problem == "" && (!b.Site.Here || b.Site.Inbound.IsValid()) {
		for _, id := range b.Site.Gateways {
			out.Via = append(out.Via, v.NodeName(id))
		}
	}
	if b.By != "" {
		out.By = v.NodeName(b.By)
	}
	if h := v.HealthOf(sn, s, b); h != nil && s.Probe != nil {
		out.Since, out.Health = h.Since, "failing"
		if h.OK {
			out.Health = "ok"
		}
	}
	out.Draining = b.Draining && b.OnDrained != ""
	if a, ok := state.Lookup[state.Admin](sn, adminID(s, b)); ok && a.Drain {
		out.Draining, out.Until = true, a.Until
	}
	return out
}

// backendName is what people call a backend; "" of an explicit one.
func backendName(v *state.View, b *state.BackendOf) string {
	if e := v.Endpoint(b.Node, b.Endpoint); e != nil {
		return cmp.Or(e.Name, e.ID)
	}
	return b.Endpoint
}

// announcementsOf picks those of one service, in its order.
func announcementsOf(s *state.ServiceView, all map[netip.Addr]api.Announcement) []api.Announcement {
	if !s.Announce {
		return nil
	}
	var out []api.Announcement
	for _, addr := range s.Addresses {
		if a, ok := all[addr]; ok {
			out = append(out, a)
		}
	}
	return out
}

func (ss *Services) announced() map[netip.Addr]api.Announcement {
	if ss.Announced == nil {
		return nil
	}
	return ss.Announced()
}

// Lacking lists the services that have no backend, or one that is not ready or behind a faulty path.
func (ss *Services) Lacking(sn *state.Snapshot) (out []api.Service) {
	v := sn.View()
	impaired := func(b state.BackendOf) bool { return !b.Ready || b.PathFault != "" }
	for s := range v.Services() {
		if len(s.Backends) == 0 || slices.ContainsFunc(s.Backends, impaired) {
			out = append(out, serviceOf(sn, v, s))
		}
	}
	return out
}
