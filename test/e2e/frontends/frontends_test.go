// Package frontends checks that the load balancer, the ingress, the health port and the elections agree on backends.
// It derives their plans from records, and needs no kernel.
package frontends

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"nodenet/ingress"
	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/lb"
	"nodenet/lb/announce"
	"nodenet/spec"
)

// row is one cell of the table. Service web has the backend under test on node1 or node2, and another one on node3,
// which attracts no address. node1 and node2 are in one zone.
type row struct {
	kind    backendKind
	node    int
	policy  string
	version version
	method  placement.Method
	sharing sharing
}

func (r row) String() string {
	return fmt.Sprintf("%s on node%d,%s,%s,%s,%s", r.kind, r.node, cmp.Or(r.policy, "all"), r.version.name, r.method, r.sharing)
}

func rows() (out []row) {
	for _, kind := range []backendKind{selected, byAddress, byCommand, hostAddress, hostNetwork, outsideCluster} {
		for _, policy := range []string{spec.PolicyAll, spec.PolicyPreferNode, spec.PolicyPreferZone, spec.PolicyLocal} {
			for _, method := range []placement.Method{placement.ByARP, placement.ByBGP, placement.ByProvider} {
				for _, sharing := range []sharing{alone, withService, withLocalService, withIngress} {
					for _, version := range []version{ipv4, ipv6} {
						out = append(out, row{kind, 1, policy, version, method, sharing},
							row{kind, 2, policy, version, method, sharing})
					}
				}
			}
		}
	}
	return out
}

// runsOn reports whether the backend under test is local to a node.
func (r row) runsOn(node int) bool { return r.kind != outsideCluster && r.node == node }

// used returns the backends that node1 is to use.
func (r row) used(tested, far netip.Addr) []netip.Addr {
	switch {
	case r.policy == spec.PolicyAll:
	case r.runsOn(1), r.policy == spec.PolicyPreferZone && r.runsOn(2):
		return []netip.Addr{tested}
	case r.policy == spec.PolicyLocal:
		return nil
	}
	return sorted([]netip.Addr{tested, far})
}

func TestFrontendsAgree(t *testing.T) {
	for _, r := range rows() {
		t.Run(r.String(), func(t *testing.T) {
			c := newCluster(t, r)
			v := c.View()
			want := r.used(c.tested, c.far)
			table := lb.Derive(v, c.local())
			for name, got := range map[string][]netip.Addr{
				"VIP":              balanced(t, table, r.version.vip, 8080),
				"node port":        balanced(t, table, r.version.anyHost, 30080),
				"external address": balanced(t, table, c.external, 8080),
				"ingress":          proxied(v),
			} {
				if !slices.Equal(got, want) {
					t.Errorf("%s uses %v, want %v", name, got, want)
				}
			}
			if got := placement.ReadyOn(v, v.Self, v.Service("default/web")); (got > 0) != r.runsOn(1) {
				t.Errorf("the health port counts %d local backends", got)
			}
			checkAttraction(t, r, c)
		})
	}
}

// checkAttraction checks that the address is where its services are served, or that status fails.
func checkAttraction(t *testing.T, r row, c *cluster) {
	t.Helper()
	v := c.View()
	all := placement.ExternalAddrs(v)
	if len(all) != 1 || all[0].Method != r.method {
		t.Fatalf("external addresses: %+v", all)
	}
	local := r.policy == spec.PolicyLocal
	served := true
	for _, id := range all[0].Nodes {
		node := slices.Index(c.nodes, id) + 1
		if local && !r.runsOn(node) || r.sharing == withLocalService && node == r.node {
			served = false
		}
	}
	fails := false
	for _, p := range announce.Elect(v).Problems {
		fails = fails || p.Code == "address-without-local-backend"
	}
	// No candidate can serve web, or the two services need different nodes.
	impossible := local && (r.kind == outsideCluster || r.sharing == withLocalService)
	switch {
	case fails == served:
		t.Errorf("served at %v: %v, but status fails: %v", all[0].Nodes, served, fails)
	case !impossible && (!served || len(all[0].Nodes) == 0):
		t.Errorf("it is at %v (%s), although a candidate can serve it", all[0].Nodes, all[0].Why)
	case len(all[0].Nodes) == 0 && all[0].Why == "":
		t.Error("no node attracts it, and no reason is given")
	}
}

// A backend behind a broken path is the last resort of every frontend, and changes no election.
func TestPathFaultIsLastResort(t *testing.T) {
	cut := state.PathVerdict{Reason: "cut", Failing: true}
	quiet := state.PathVerdict{Reason: "cut"}
	for _, r := range rows() {
		if r.node != 2 || r.kind == outsideCluster || r.policy == spec.PolicyLocal || r.sharing != alone {
			continue
		}
		t.Run(r.String(), func(t *testing.T) {
			c := newCluster(t, r)
			before := placement.ExternalAddrs(c.View())[0].Nodes
			for _, step := range []struct {
				faults map[state.NodeID]state.PathVerdict
				want   []netip.Addr
			}{
				{map[state.NodeID]state.PathVerdict{c.nodes[1]: cut}, []netip.Addr{c.far}},
				{map[state.NodeID]state.PathVerdict{c.nodes[1]: cut, c.nodes[2]: cut}, r.used(c.tested, c.far)},
				{map[state.NodeID]state.PathVerdict{c.nodes[1]: quiet}, []netip.Addr{c.far}},
				{map[state.NodeID]state.PathVerdict{c.nodes[1]: cut, c.nodes[2]: quiet}, []netip.Addr{c.far}},
			} {
				c.Store.SetPathFaults(step.faults)
				v := c.View()
				if got := balanced(t, lb.Derive(v, c.local()), r.version.vip, 8080); !slices.Equal(got, step.want) {
					t.Errorf("with %d broken paths the VIP uses %v, want %v", len(step.faults), got, step.want)
				}
				if got := proxied(v); !slices.Equal(got, step.want) {
					t.Errorf("with %d broken paths the ingress uses %v, want %v", len(step.faults), got, step.want)
				}
				if got := placement.ExternalAddrs(v)[0].Nodes; !slices.Equal(got, before) {
					t.Errorf("the address moved from %v to %v", before, got)
				}
			}
		})
	}
}

// balanced returns the backends that all clients of a port get from the load balancer.
func balanced(t *testing.T, table lb.Table, at netip.Addr, port uint16) (out []netip.Addr) {
	t.Helper()
	i := slices.IndexFunc(table.Frontends, func(f lb.Frontend) bool { return f.VIP == at && f.Port == port })
	if i < 0 {
		t.Fatalf("no frontend at %s port %d: %+v", at, port, table.Frontends)
	}
	if len(table.Frontends[i].Sources) > 0 {
		return nil // only the cluster's own clients are served
	}
	for _, b := range table.Frontends[i].Backends {
		out = append(out, b.Addr())
	}
	return sorted(out)
}

// proxied returns the backends that the ingress tries first.
func proxied(v *state.View) (out []netip.Addr) {
	groups := new(ingress.Planner).Plan(v).Routes[0].Backends
	for i := 0; len(groups) > 0 && i < len(groups[0]); i++ {
		out = append(out, groups[0][i].Addr.Addr())
	}
	return sorted(out)
}

func sorted(addrs []netip.Addr) []netip.Addr {
	slices.SortFunc(addrs, netip.Addr.Compare)
	return slices.Compact(addrs)
}
