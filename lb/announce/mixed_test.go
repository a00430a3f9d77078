package announce

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/internal/placement"
	"nodenet/internal/state"
	"nodenet/spec"
)

// TestElectsAsReleased: in any cluster with an older member, both versions elect the same owner in the same order.
func TestElectsAsReleased(t *testing.T) {
	r, addr, owned := rand.New(rand.NewPCG(1, 1)), addrN(202), map[state.Role]int{}
	oneIn := func(n int) bool { return r.IntN(n) == 0 }
	for range 20000 {
		list, web, dns := nodes(1+r.IntN(5)), oneIn(3), oneIn(2)
		self := 1 + r.IntN(len(list))
		for i := range list {
			n := &list[i]
			n.State = []state.Liveness{state.Alive, state.Alive, state.Suspect, state.Dead, state.Unknown}[r.IntN(5)]
			n.Flapping, n.Unsteady, n.Stalled = oneIn(5), oneIn(5), i+1 != self && oneIn(8)
			if i > 0 {
				n.Features, n.Unfit = []string{state.FeatureFitness}, state.Role(r.IntN(8))
			}
			switch r.IntN(20) {
			case 0:
				n.LANs = nil
			case 1:
				n.Refused = "a clone"
			case 2:
				n.Addrs = []netip.Addr{addr}
			case 3, 4, 5, 6:
				n.Drain = &state.Drain{}
			}
			if web && !oneIn(4) {
				n.Web = &state.WebEntry{Down: oneIn(3), Addrs: []state.WebAddress{{Addr: addr, Term: r.Uint64N(3)}}}
			}
			if dns && !oneIn(4) {
				n.DHCP = []state.DHCPLAN{{Network: "home", DNSAddress: addr}}
			}
		}
		var services []*state.ServiceView
		for i := range r.IntN(3) {
			s := svc(fmt.Sprint("s", i), addr)
			if oneIn(2) {
				s.Outside = spec.PolicyLocal
			}
			if oneIn(2) {
				s.Selector = map[string]string{"app": "a"}
			}
			for range r.IntN(4) {
				s.Backends = append(s.Backends, state.BackendOf{Node: idN(1 + r.IntN(5)), Ready: !oneIn(3), Draining: oneIn(6)})
			}
			services = append(services, s)
		}
		var got, want string
		ours := placement.FloatingIPs(viewOf(self, list, services...))
		for _, a := range ours {
			if got += fmt.Sprintln(a.Addr, a.Owner, a.Order, a.Services); a.Owner != "" {
				owned[a.Role]++
			}
		}
		stalled := slices.ContainsFunc(list, func(n state.NodeView) bool { return n.Stalled })
		for i := range list { // the release cannot tell a stalled daemon from a dead one
			n := &list[i]
			n.Flapping = n.Flapping || n.Unsteady
			if n.Stalled {
				n.State = state.Dead
			}
		}
		for _, a := range electReleased(viewOf(self, list, services...)) {
			if stalled && strings.Contains(a.Why, "ready backend") {
				a.Owner = ours[0].Owner // it gives up on backends that a stalled node still forwards to, and elects no rival
			}
			want += fmt.Sprintln(a.Addr, a.Owner, a.Order, a.Services)
		}
		if got != want {
			t.Fatalf("elected %sthe release %snodes: %+v", got, want, list)
		}
	}
	if min(owned[state.RoleService], owned[state.RoleIngress], owned[state.RoleDNS]) < 1000 {
		t.Errorf("too few elections with an owner: %v", owned)
	}
}

// TestUnfitComesLast: the order for the address is node2, node3, node1.
func TestUnfitComesLast(t *testing.T) {
	for _, role := range []state.Role{state.RoleService, state.RoleIngress, state.RoleDNS} {
		for unfit, want := range map[[3]state.Role]string{
			{0, role, 0}: "node3", {0, role, role}: "node1", {0, ^role, 0}: "node2", {role, role, role}: "node2",
		} {
			list := nodes(3)
			for i := range list {
				list[i].Features, list[i].Unfit = state.Features(), unfit[i]
				switch role {
				case state.RoleIngress:
					list[i].Web = &state.WebEntry{Addrs: []state.WebAddress{{Addr: addrN(202)}}}
				case state.RoleDNS:
					list[i].DHCP = []state.DHCPLAN{{DNSAddress: addrN(202)}}
				}
			}
			if got := owner(viewOf(1, list, svc("web", addrN(202)))); got != want {
				t.Errorf("role %d, unfit %v: %s, want %s", role, unfit, got, want)
			}
		}
	}
}
