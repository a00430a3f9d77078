package lb

import (
	"net/netip"
	"slices"

	"nodenet/internal/state"
	"nodenet/lb/nft"
)

// The address of a container that shadows its service (see state.Shadow) has the service's ports, for the
// workloads of this node:
//
//	the container is ready   they lead to it
//	it is not, or is gone    they lead to the other backends
//
// The bridge lifts all its packets, also while it is ready. So conntrack knows its open connections, and a
// change concerns only new ones. A node without such a container has none of these rules.

// shadows adds the frontends of a port on the addresses that shadow the service.
func (d *derivation) shadows(i int, offset uint16, base Frontend) {
	for _, at := range d.s.Shadows {
		if d.env.bridgeOf(at.Addr) == [6]byte{} {
			continue
		}
		m := d.members(i, offset, at.Network)[nft.VersionOf(at.Addr)]
		f := base
		f.VIP, f.Lasting, f.Vacant = at.Addr, m.lasting, d.vacant(at)
		if own := slices.IndexFunc(m.candidates, func(c candidate) bool {
			return c.to.Addr() == at.Addr && c.backend.Ready
		}); own >= 0 {
			m.candidates, m.known = m.candidates[own:own+1], []weighted{m.candidates[own].weighted}
		}
		d.balance(&f, d.s.Inside, &m)
		d.reach(&f, false)
		d.frontends = append(d.frontends, f)
		d.need(setShadowPorts, netip.Addr{}, nft.Key(nil).Proto(f.Proto).Port(f.Port), "")
	}
}

// liftShadows adds the elements by which the bridge hands over the packets of those addresses, and answers
// for the ones that no backend has.
func (d *derivation) liftShadows() {
	for _, at := range d.s.Shadows {
		mac := d.env.bridgeOf(at.Addr)
		if mac == [6]byte{} {
			continue
		}
		d.need(setShadows, at.Addr, nft.Key(nil).Addr(at.Addr), string(nft.Key(nil).Ether(mac)))
		if d.vacant(at) {
			d.need(setVacant, at.Addr, nft.Key(nil).Addr(at.Addr), string(nft.Key(nil).Ether(mac)))
		}
	}
}

// vacant reports whether no backend has an address that shadows the service.
func (d *derivation) vacant(at state.Place) bool {
	return !slices.ContainsFunc(d.s.Backends, func(b state.BackendOf) bool { return b.On(at.Network) == at.Addr })
}

// countShadowed returns how many services have shadows.
func countShadowed(v *state.View) (n int) {
	for s := range v.Services() {
		n += min(1, len(s.Shadows))
	}
	return n
}

// shadowedAfter is countShadowed after a change, at the cost of that change.
func (ix *index) shadowedAfter(c *state.Changes) int {
	n := ix.shadowed
	for _, s := range c.Services {
		if s.Old != nil {
			n -= min(1, len(s.Old.Shadows))
		}
		if s.New != nil {
			n += min(1, len(s.New.Shadows))
		}
	}
	return n
}

// toShadows translates new connections between workloads of this node. Those of the node itself are left alone,
// because its checks ask the container. Those from other nodes are too: their replies would miss this node.
func (t *Table) toShadows() (out []nft.Rule) {
	if !t.shadows {
		return nil
	}
	for _, v := range nft.Versions {
		for _, ports := range []string{"svc", "rangesvc"} {
			out = append(out, nft.Rule{nft.In(v.Name("local"), v.Daddr()), nft.In(v.Name("local"), v.Saddr()), inL4,
				nft.SetPriority{Fields: []nft.Field{v.Daddr(), nft.Proto, nft.Dport}, Map: v.Name(ports)},
				nft.Vmap{F: nft.Priority, Map: "bkt"}})
		}
	}
	return out
}

// shadowRules are those of table bridge.
func (t *Table) shadowRules(v nft.Version) []nft.Rule {
	if !t.shadows {
		return nil
	}
	rules := []nft.Rule{slices.Concat(asksOther(v),
		nft.Rule{nft.In("attached", nft.Iif), nft.Answer{V: v, Map: v.Name("vacant")}, nft.Accept})}
	if v == nft.V6 {
		rules = append(rules, nft.Rule{neighbours, nft.Accept})
	}
	return append(rules,
		nft.Rule{nft.MatchReceiver{}, nft.Lift{Fields: []nft.Field{v.Daddr()}, Map: v.Name("shadows")}},
		// Docker gives out the name of a new container before its labels are known here. The client tries again.
		nft.Rule{nft.MatchReceiver{}, nft.In(v.Name("pending"), v.Daddr()), fullTCP, nft.MatchSyn{},
			nft.In("shadowports", nft.Proto, nft.Dport), nft.Drop},
		nft.Rule{nft.MatchReceiver{}, nft.Lift{Fields: []nft.Field{v.Saddr()}, Map: v.Name("shadows")}},
	)
}
