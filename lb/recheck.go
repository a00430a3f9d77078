package lb

import (
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"sync"

	"nodenet/internal/state"
	"nodenet/lb/nft"
	"nodenet/spec"
)

// Policies judge the first packet of a flow. That verdict is void when an address passes to another workload, when
// labels change, or if the rules were missing or outdated at the time. Such flows are judged again.

// Flows ends flows that a policy denies.
type Flows interface {
	// Cut deletes the tracked flows for which denied returns true, and returns their number. If ends is not nil, it
	// looks only at flows from or to these addresses.
	Cut(ends []netip.Addr, denied func(proto uint8, src, dst, target netip.AddrPort) bool) (int, error)
	// DropQueued drops the packets that have passed the rules and wait for neighbour resolution.
	DropQueued(to netip.Addr) error
	// Prompt makes some clients send a packet on each of their TCP connections.
	Prompt(clients []netip.Addr) error
}

// recheck follows a transaction. was is the view before it, or nil. With all, no earlier verdict counts.
func (b *LB) recheck(was *state.View, now *index, all bool) {
	if b.opt.Flows == nil || !all && (was == nil || len(now.view.Policies) == 0) {
		return
	}
	var ends []netip.Addr
	fresh := map[netip.Addr]bool{} // the addresses of new isolated workloads; true: the interface is still to be created
	for _, x := range changedEndpoints(was, now.view) {
		if x.Old != nil && x.New != nil && x.Old.Namespace == x.New.Namespace && maps.Equal(x.Old.Labels, x.New.Labels) &&
			slices.Equal(x.Old.Addrs, x.New.Addrs) && x.Old.Created == x.New.Created {
			continue
		}
		if x.Old != nil && now.pol.admitted(x.Old) {
			ends = append(ends, x.Old.Addrs...)
		}
		if x.New == nil || !now.pol.isolates(x.New) {
			continue
		}
		for _, a := range x.New.Addrs {
			ends, fresh[a] = append(ends, a), !x.New.Ready && !x.New.Lease && !x.New.Leases()
		}
	}
	if all {
		ends = nil
	} else if ends == nil {
		return
	}
	rules := sync.OnceValue(func() nft.Ruleset { return forwardFilter(pruned(b.filters(now))) })
	n, err := b.opt.Flows.Cut(ends, func(proto uint8, src, dst, target netip.AddrPort) bool {
		if fresh[src.Addr()] || fresh[target.Addr()] {
			return true
		}
		dns := netip.AddrPortFrom(now.base.resolver(nft.VersionOf(dst.Addr())), 53)
		return dst != dns && nft.Trace(rules(), nft.Packet{
			In: rules().Arrival(src.Addr()), Proto: proto,
			Src: src.Addr(), Sport: src.Port(), Dst: target.Addr(), Dport: target.Port(),
		}).Action != "accept"
	})
	if err != nil {
		b.log.Warn("denied flows not ended", "err", err)
	} else if n > 0 {
		b.log.Info("denied flows ended", "flows", n)
	}
	for a := range fresh { // only now, because packets of the old flows have passed until here
		if err := b.opt.Flows.DropQueued(a); err != nil {
			b.log.Warn("queued packets not dropped", "to", a, "err", err)
		}
	}
	if n > 0 || err != nil {
		b.forgetShortcuts()
	}
}

// recheckDevices follows a transaction that may have withdrawn grants. The rules judge each packet of a device, but
// the flowtable skips them, and an idle connection gets no reset.
func (b *LB) recheckDevices(was, now *state.View) {
	if was == nil || len(was.Devices) == 0 {
		return
	}
	if c := now.Since(was); !c.All && !c.Devices {
		return
	}
	var own []netip.Addr
	for i := range was.Devices {
		old := &was.Devices[i]
		d := now.DeviceAt(old.Addr)
		if old.Problem != "" || d != nil && reflect.DeepEqual(old.Device, d.Device) {
			continue
		}
		b.forgetShortcuts()
		if d != nil && d.Node == now.Self {
			own = append(own, d.Addr)
		}
	}
	if own == nil || b.opt.Flows == nil {
		return
	}
	if err := b.opt.Flows.Prompt(own); err != nil {
		b.log.Warn("idle connections of devices not checked", "err", err)
	}
}

// changedEndpoints returns the differences of two views. If they are too far apart, it compares all endpoints.
func changedEndpoints(was, now *state.View) []state.Change[state.EndpointView] {
	if c := now.Since(was); was == nil || !c.All {
		return c.Endpoints
	}
	return compareEndpoints(was, now)
}

// compareEndpoints returns the endpoints that may differ. Those of other nodes count too: they are the clients.
func compareEndpoints(was, now *state.View) (out []state.Change[state.EndpointView]) {
	for e := range now.Endpoints() {
		if old := was.Endpoint(e.Owner, e.ID); old != e {
			out = append(out, state.Change[state.EndpointView]{Old: old, New: e})
		}
	}
	for e := range was.Endpoints() {
		if now.Endpoint(e.Owner, e.ID) == nil {
			out = append(out, state.Change[state.EndpointView]{Old: e})
		}
	}
	return out
}

// missedPolicies reports whether the first sync after a start has brought other policies than the saved ones. Call it
// once for each applied view.
func (b *LB) missedPolicies(want *desired) bool {
	if b.judged == nil && want.l.Stale {
		b.saved = new(want.v.Policies)
	}
	if b.saved == nil || want.l.Stale {
		return false
	}
	saved := *b.saved
	b.saved = nil
	return len(want.v.Policies) > 0 && !reflect.DeepEqual(saved, want.v.Policies)
}

// forwardFilter returns a ruleset whose only hook is that of policies. It changes the chains of rs.
func forwardFilter(rs nft.Ruleset) nft.Ruleset {
	inet := *rs.Table("inet")
	inet.Chains = slices.DeleteFunc(inet.Chains, func(c nft.Chain) bool { return c.Hook != "" && c.Name != "forward" })
	rs.Tables = []nft.TableSpec{inet}
	return rs
}

// isolates reports whether a policy closes an endpoint on this node.
func (ix *policyIndex) isolates(e *state.EndpointView) bool {
	return slices.ContainsFunc(e.Addrs, func(a netip.Addr) bool {
		x := ix.addrs[a]
		return x != nil && (x.class[spec.Ingress] != nil || x.class[spec.Egress] != nil)
	})
}

// admitted reports whether a policy in force on this node allows an endpoint by its namespace or labels.
func (ix *policyIndex) admitted(e *state.EndpointView) bool {
	for _, classes := range ix.classes {
		for _, c := range classes {
			if slices.ContainsFunc(c.peers, func(p classPeer) bool { return p.Is(p.namespace, e.Namespace, e.Labels) }) {
				return true
			}
		}
	}
	return false
}
