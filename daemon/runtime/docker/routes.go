package docker

import (
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/spec"
)

// serviceRoutes returns the routes to names and services that a new interface brings, so that a container has
// them from its first packet on. Attachments.RunRoutes keeps them later. Docker fails at a route that the
// container has already, so each comes with one interface only.
func (d *Docker) serviceRoutes(sn *state.Snapshot, attachment string, i *spec.Interface) (routes []staticRoute) {
	add := func(to netip.Prefix) {
		if via := i.Addr(to.Addr().Is6()).Gateway; to.IsValid() && via.IsValid() {
			routes = append(routes, staticRoute{Destination: to.String(), NextHop: via.String()})
		}
	}
	open := func(network string) bool {
		nw, ok := d.Network(sn, network)
		return !ok || !nw.Internal
	}
	services, others := d.Config.ServiceRange, []string{}
	for _, e := range d.interfaces(sn, attachment) {
		if e.ID != attachment+"/"+i.Name && e.Gateway.IsValid() {
			others = append(others, e.Network)
		}
	}
	if open(i.Network) && !slices.ContainsFunc(others, open) {
		add(services.Prefix)
		add(services.Prefix6)
		return routes
	}
	if len(others) == 0 {
		add(netip.PrefixFrom(services.DNS, services.DNS.BitLen()))
	}
	var reached []netip.Addr
	for _, network := range others {
		reached = append(reached, sn.View().VIPsOn(network)...)
	}
	for _, vip := range sn.View().VIPsOn(i.Network) {
		if !slices.Contains(reached, vip) {
			add(netip.PrefixFrom(vip, vip.BitLen()))
		}
	}
	return routes
}
