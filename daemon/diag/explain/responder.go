package explain

import (
	"context"
	"net/netip"
	"slices"

	"nodenet/api"
)

// A connection that opens may have been answered by another machine: NAT rules and proxies on its path do not show at
// the client. So one more connection to each address is followed to its end.

const stepResponder = "responder"

// servers returns the addresses that may answer for a destination, each with an empty name.
func (d destination) servers(network string) map[netip.Addr]string {
	known := map[netip.Addr]string{}
	for _, to := range d.targets {
		known[to.Addr()] = ""
	}
	if d.service == nil {
		return known
	}
	for _, b := range d.service.Backends {
		known[b.Addr] = ""
		known[b.On(network)] = ""
		for _, alias := range b.DialAddrs() {
			known[alias] = ""
		}
	}
	return known
}

// checkResponders returns a step for the first address whose connections end elsewhere, or else for one that could not
// be followed. Without a step, all have arrived.
func (in *inquiry) checkResponders(ctx context.Context, d destination) (steps []api.Check) {
	for _, to := range d.direct() {
		found := in.checkResponder(ctx, d, to)
		if len(found) > 0 && found[0].Status != api.CheckSkip {
			return found
		}
		if steps == nil {
			steps = found
		}
	}
	return steps
}

func (in *inquiry) checkResponder(ctx context.Context, d destination, to netip.AddrPort) []api.Check {
	target := d.endOf(to)
	backend := in.v.WorkloadAt(target.Addr())
	if backend == nil && slices.Contains(d.targets, to) {
		return nil // other hosts, and Docker on a node, translate as they like
	}
	var stops []stop
	if d.entry != nil {
		stops = append(stops, stop{node: d.entry.ID})
	}
	if backend != nil {
		stops = append(stops, stop{node: backend.Owner, to: target},
			stop{node: backend.Owner, workload: target.Addr(), to: target})
	}
	seen := in.trace(ctx, in.Protocol, to, stops, singleLimit)

	var network string
	if e := in.client.endpoint; e != nil {
		network = e.Network
	}
	servers := d.servers(network)
	isServer := func(a netip.Addr) bool {
		_, known := servers[a]
		return known
	}
	for _, r := range seen.routed {
		toEntry := d.entry != nil && nodeAt(in.v, r.to.Addr()) == d.entry // by any of its addresses
		if r.to != to && !toEntry && !isServer(r.to.Addr()) {
			return []api.Check{in.misrouted(r.node, r.to, "a backend")}
		}
	}

	end := in.v.WorkloadAt(seen.end.workload)
	switch {
	case seen.delivered && end != nil && !slices.ContainsFunc(end.Addrs, isServer),
		seen.delivered && end == nil && !isServer(seen.deliveredTo.Addr()) && seen.deliveredTo.IsValid():
		step := warn(stepResponder, "", "the connection to %s ends in %s, not at a backend", to, in.stopName(seen.end))
		return []api.Check{guessing(step, "a NAT rule there passes it to a proxy, such as a sidecar")}
	case seen.delivered || backend == nil:
		return nil
	case seen.unseen != nil || seen.newPort || seen.result != nil:
		return []api.Check{skip(stepResponder, "the packets could not be followed to %s", nameOf(backend))}
	}
	step := warn(stepResponder, "", "%s responds, but the packets do not arrive at %s", to, nameOf(backend))
	return []api.Check{guessing(step, "another machine has that address: use `nodectl capture`")}
}
