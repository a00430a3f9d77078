package placement

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/internal/state"
)

// TestFaultOrder: which candidates remain the best, and why the first one does not.
func TestFaultOrder(t *testing.T) {
	lan, lan6 := netip.MustParsePrefix("192.0.2.0/24"), netip.MustParsePrefix("2001:db8::/64")
	onLAN := Subject{Addr: netip.MustParseAddr("192.0.2.200"), Role: state.RoleService}
	routed := Subject{Addr: netip.MustParseAddr("198.51.100.1"), Role: state.RoleService, Routed: true}
	dns := Subject{Addr: onLAN.Addr, Role: state.RoleDNS}
	type checks = []state.FitnessCheck
	has := func(kind state.FaultKind, scope netip.Prefix, penalty state.Penalty) checks {
		return checks{{Kind: kind, Scope: scope, Uplink: scope.IsValid(), Penalty: penalty}}
	}
	gateway := func(p state.Penalty) checks { return has(state.FaultGateway, lan, p) }
	const confirmed = state.PenaltyConfirmed
	unconfirmed := checks{{Kind: state.FaultSomeBackends, Result: state.CheckFails}}
	for name, c := range map[string]struct {
		subject      Subject
		nodes        []checks
		best, reason string
	}{
		"one fault":        {onLAN, []checks{gateway(confirmed), nil, nil}, "bc", "cannot reach its gateway"},
		"a shared fault":   {onLAN, []checks{gateway(confirmed), gateway(confirmed)}, "ab", ""},
		"a shared end":     {onLAN, []checks{gateway(confirmed), gateway(state.PenaltyFading)}, "ab", ""},
		"a shared expiry":  {onLAN, []checks{gateway(state.PenaltyQuiet), gateway(state.PenaltyExpiring)}, "ab", ""},
		"the quiet period": {onLAN, []checks{gateway(state.PenaltyQuiet), nil}, "b", "quiet period after a fault: the node"},
		"its end":          {onLAN, []checks{gateway(state.PenaltyExpiring), nil}, "ab", ""},
		"a later kind":     {onLAN, []checks{has("later", lan, confirmed), nil}, "ab", ""},
		"another version":  {onLAN, []checks{has(state.FaultGateway, lan6, confirmed), nil}, "ab", ""},
		"DNS needs both":   {dns, []checks{has(state.FaultGateway, lan6, confirmed), nil}, "b", "gateway"},
		"the uplink":       {routed, []checks{gateway(confirmed), nil}, "b", "gateway"},
		"another LAN":      {routed, []checks{{{Kind: state.FaultGateway, Scope: lan, Penalty: confirmed}}, nil}, "ab", ""},
		"lossy beats dead": {onLAN, []checks{gateway(confirmed), has(state.FaultLoss, lan, confirmed)}, "b", "gateway"},
		"quiet beats lossy": {onLAN, []checks{has(state.FaultLoss, lan, confirmed), gateway(state.PenaltyQuiet)},
			"b", "loses packets"},
		"both ends of a cut": {onLAN, []checks{has(state.FaultSomeBackends, netip.Prefix{}, confirmed), unconfirmed, nil},
			"c", "fewer backends"},
	} {
		v := &state.View{}
		for i, list := range c.nodes {
			v.Nodes = append(v.Nodes, state.NodeView{ID: state.NodeID(rune('a' + i)),
				Node: state.Node{Fitness: state.Fitness{Checks: list}}})
		}
		var nodes []*state.NodeView
		for i := range v.Nodes {
			nodes = append(nodes, &v.Nodes[i])
		}
		order := orderByFaults(v, c.subject, nodes)
		best := ""
		for _, n := range nodes {
			if !slices.ContainsFunc(nodes, func(o *state.NodeView) bool { return order.reason(n, o) != "" }) {
				best += string(n.ID)
			}
		}
		reason := order.reason(nodes[0], nodes[len(nodes)-1])
		if best != c.best || !strings.Contains(reason, c.reason) {
			t.Errorf("%s: the best are %s (%q), want %s (%q)", name, best, reason, c.best, c.reason)
		}
	}
}
