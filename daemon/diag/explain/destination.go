package explain

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"nodenet/api"
	"nodenet/daemon/diag/findings"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/spec"
)

// maxTargets bounds how many backends or addresses of a name are tried.
const maxTargets = 16

// destination is what stands behind the address that the client connects to.
type destination struct {
	front   netip.AddrPort
	targets []netip.AddrPort   // where the connection may end; none: a step says why
	service *state.ServiceView // nil: none
	entry   *state.NodeView    // whose port leads to the targets; nil: the client could connect to them itself
	hidden  bool               // the client has tried, and reaches the targets only by the front
}

// direct returns the front, and the targets that the client can try one by one.
func (d destination) direct() []netip.AddrPort {
	if d.entry != nil || d.hidden || len(d.targets) < 2 {
		return []netip.AddrPort{d.front}
	}
	return append([]netip.AddrPort{d.front}, d.targets...)
}

// endOf returns the target of connections to one of the direct addresses; invalid: there are several.
func (d destination) endOf(to netip.AddrPort) netip.AddrPort {
	switch {
	case slices.Contains(d.targets, to):
		return to
	case len(d.targets) == 1:
		return d.targets[0]
	}
	return netip.AddrPort{}
}

// destinationOf looks behind the addresses of the target.
func (in *inquiry) destinationOf(ctx context.Context, addrs []netip.Addr) destination {
	a := addrs[0]
	d := destination{front: netip.AddrPortFrom(a, in.Port)}
	node := nodeAt(in.v, a)
	for s := range in.v.Services() {
		own := s.IsVIP(a) || slices.Contains(s.Addresses, a)
		for i, p := range s.Ports {
			first := p.Port
			if !own {
				first = p.NodePort
			}
			if (own || node != nil && first != 0) && in.within(p.Protocol, first, max(p.Last, p.Port)-p.Port) {
				if d.service = s; !own {
					d.entry = node
				}
				d.targets = in.backends(ctx, d, i, in.Port-first)
				return d
			}
		}
		if own && node == nil {
			in.add(in.noPort(s))
			return d
		}
	}
	if node != nil {
		for rec, p := range state.All[spec.Publish](in.Store.Snapshot()) {
			there := !p.HostAddr.IsValid() || p.HostAddr.IsUnspecified() || p.HostAddr == a
			if rec.ID.Owner == node.ID && there && p.Target.Is4() == a.Is4() &&
				in.within(p.Protocol, p.HostPort, max(p.Last, p.HostPort)-p.HostPort) {
				d.entry, d.targets = node, []netip.AddrPort{netip.AddrPortFrom(p.Target, p.Port+in.Port-p.HostPort)}
				in.add(ok("published", "port %d of %s forwards to %s", in.Port, node.Name, d.targets[0]))
				return d
			}
		}
	}
	if r := in.Config.ServiceRange; a != r.DNS && r.Prefix.Contains(a) {
		in.add(fail("service", "`nodectl service ls` lists the services", "no service has the address %s", a))
		return d
	}
	for _, other := range addrs[:min(len(addrs), maxTargets)] {
		if other.Is4() == a.Is4() && mayProbe(other) {
			d.targets = append(d.targets, netip.AddrPortFrom(other, in.Port))
		}
	}
	return d
}

// within reports whether the question is for a port, or one of some more that follow it.
func (q question) within(protocol string, first, more uint16) bool {
	return protocol == q.Protocol && first <= q.Port && q.Port-first <= more
}

func (in *inquiry) noPort(s *state.ServiceView) api.Check {
	var ports []string
	for _, p := range s.Ports {
		ports = append(ports, fmt.Sprintf("%d/%s", p.Port, p.Protocol))
	}
	return fail("service", "use one of its ports: "+some(ports), "service %s has no port %d/%s", s.FullName(), in.Port,
		in.Protocol)
}

// checkBackends says whether a service has backends, and whether one is ready.
func (in *inquiry) checkBackends(ctx context.Context, s *state.ServiceView) []api.Check {
	steps := in.readiness(ctx, s)
	found := in.problems().about("service", s.FullName(), findings.PartServices)
	if last := &steps[len(steps)-1]; len(found) > 0 && last.Status != api.CheckOK {
		last.Code = found[0].Code
	}
	return steps
}

func (in *inquiry) readiness(ctx context.Context, s *state.ServiceView) []api.Check {
	name := s.FullName()
	ready, all := s.Count()
	if all == 0 && len(s.Selector) > 0 {
		var labels []string
		for _, key := range slices.Sorted(maps.Keys(s.Selector)) {
			labels = append(labels, key+"="+s.Selector[key])
		}
		return []api.Check{fail("service", "`nodectl endpoints` shows labels and namespaces",
			"service %s has no backend: no workload in namespace %s has %s", name, s.Namespace, some(labels))}
	}
	if all == 0 {
		return []api.Check{fail("service", "nodectl service backend add "+name+" ADDRESS", "service %s has no backend", name)}
	}
	steps := []api.Check{ok("service", "service %s, %d of %d backends ready", name, ready, all)}
	if steps = append(steps, in.drained(s)...); ready == all {
		return steps
	}
	shown, err := in.Service(ctx, name, false)
	if err != nil {
		return append(steps, skip("backend", "%v", err))
	}
	var reasons []string
	fix := "`nodectl service show " + name + "` shows more"
	for _, b := range shown.Backends {
		if !b.Ready {
			reasons = append(reasons, fmt.Sprintf("%s (%s)", cmp.Or(b.Name, b.Addr.String()), b.Why))
		}
	}
	if ready > 0 {
		return append(steps, warn("backend", fix, "not ready: %s", some(reasons)))
	}
	return append(steps, fail("backend", fix, "none is ready: %s", some(reasons)))
}

// drained has a step for each drained node that runs backends of a service.
func (in *inquiry) drained(s *state.ServiceView) (steps []api.Check) {
	on := map[state.NodeID][]string{}
	for _, b := range s.Backends {
		if b.OnDrained == "" {
			continue
		}
		name := b.Addr.String()
		if e := in.v.WorkloadAt(b.Addr); e != nil {
			name = nameOf(e)
		}
		if b.Ready {
			name += " (still used, since no other node has a ready one)"
		}
		on[b.OnDrained] = append(on[b.OnDrained], name)
	}
	for _, id := range slices.Sorted(maps.Keys(on)) {
		node := in.v.NodeName(id)
		steps = append(steps, warn("backend", "after the maintenance: nodectl node drain --undo "+node,
			"%s is drained, and runs %s", node, some(slices.Compact(on[id]))))
	}
	return steps
}

// backends returns where a port of a service leads for the client. offset is the place in a range of ports.
func (in *inquiry) backends(ctx context.Context, d destination, port int, offset uint16) (out []netip.AddrPort) {
	s := d.service
	in.add(in.checkBackends(ctx, s)...)
	if s.Ready() == 0 {
		return nil
	}
	serves := func(b *state.BackendOf) bool {
		return b.Addr.Is4() == d.front.Addr().Is4() && port < len(b.Targets) && b.Targets[port] != 0
	}
	if !slices.ContainsFunc(s.Backends, func(b state.BackendOf) bool { return b.Ready && serves(&b) }) {
		in.add(fail("backend", "`nodectl service show "+s.FullName()+"` shows their ports",
			"no ready backend has a target for port %d/%s in this IP version", in.Port, in.Protocol))
		return nil
	}
	policy := s.Inside
	by := in.Self
	if d.entry != nil {
		by = d.entry.ID
	}
	if d.entry != nil || in.client.outside.IsValid() {
		policy = s.Outside
	}
	choice := placement.ChoiceAt(in.v, by, policy).For(s, serves)
	usable := choice.Backends(s, serves)
	if len(usable) == 0 {
		if node := entersElsewhere(in.v, d.front.Addr()); node != "" && in.client.outside.IsValid() {
			in.add(skip("backend", "the service uses only local backends, and %s attracts the address: run the command there",
				node))
			return nil
		}
		in.add(fail("backend", "start a backend on that node, or use prefer-node in place of local",
			"the service uses only backends on the node that a client enters by, and that node has none"))
		return nil
	}
	for i := range s.Backends {
		b := &s.Backends[i]
		if why := choice.WhyNot(b, choice.Rank(usable[0])); why != "" && why == b.PathFault && serves(b) {
			in.add(warn("backend", "", "%s is avoided: %s", b.Addr, why))
		}
	}
	if d.entry != nil && len(usable) > 1 {
		in.qualify(skip("backends", "a node port chooses the backend, so not all %d were tried", len(usable)))
	} else if len(usable) > maxTargets {
		in.qualify(skip("backends", "only %d of %d backends were tried", maxTargets, len(usable)))
	}
	for _, b := range usable[:min(len(usable), maxTargets)] {
		a := b.Addr
		if e := in.client.endpoint; e != nil {
			a = b.On(e.Network)
		}
		if paths := b.DialAddrs(); a == b.Addr && len(paths) > 0 {
			a = paths[0]
		}
		out = append(out, netip.AddrPortFrom(a, b.Targets[port]+offset))
	}
	return out
}
