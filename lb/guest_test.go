package lb

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

// TestGuests: of two virtual machines, one passes for the other. One with an address of
// its own choice is reported, until the address is reserved for it.
func TestGuests(t *testing.T) {
	tp := newTopology(t, testView())
	one, two := frame{tp.w1.mac("eth0")}, frame{tp.w2.mac("eth0")}
	local := testLocal()
	rev := uint64(100)
	var leases []*state.EndpointView
	set := func(reserved ...spec.Reservation) {
		rev++
		local.Guests = Guests{Reserved: reserved, Ports: []GuestPort{
			{"p1", []string{one.from.String()}}, {"p2", []string{two.from.String()}}}}
		tp.lb.Set(state.NewView(state.View{Rev: rev, Self: selfID, Networks: testView().Networks}, leases, nil), local)
		eventually(t, "the view is applied", func() bool { s := tp.lb.Status().Line(); return s.OK && s.Applied == rev })
	}
	set()
	wires := map[string]*wire{"one": tp.w1.wire("eth0"), "two": tp.w2.wire("eth0")}
	step := byte(0)
	send := func(what, from, to string, b []byte, want bool) {
		t.Helper()
		step++
		last := map[string]frame{"one": one, "two": two}[from].of(0x88b5, step, 98)
		wires[from].send(b)
		wires[from].send(last)
		if got := wires[to].hears(b, last); got != want {
			t.Errorf("%s: arrives %t, want %t", what, got, want)
		}
	}
	const a, static = "fd00:10:244::77", "10.244.0.77"
	send("the first machine with an IPv6 address", "one", "two", one.udp(a, 9), true)
	send("another machine with that address", "two", "one", two.udp(a, 9), false)
	send("its neighbour advertisement", "two", "one", two.icmp6(136, "fe80::3", a), false)
	send("the first one again", "one", "two", one.udp(a, 9), true)
	send("the MAC of the other", "two", "one", one.of(0x88b5, 1), false)

	send("an address that nobody gave it", "one", "two", one.udp(static, 9), false)
	reported := func() bool {
		return slices.ContainsFunc(tp.lb.allWarnings(), func(w string) bool {
			return strings.Contains(w, "nodectl reserve add "+static+" "+one.from.String())
		})
	}
	eventually(t, "status names the address", reported)
	set(spec.Reservation{Network: "pods", Addr: addr(static), MAC: one.from.String()})
	send("the same after its reservation", "one", "two", one.udp(static, 9), true)
	if reported() {
		t.Errorf("still reported: %q", tp.lb.allWarnings())
	}

	const elsewhere = "fd00:10:244::977" // in another node's block
	leases = []*state.EndpointView{{Owner: selfID, Lease: true, Endpoint: &state.Endpoint{ID: "dhcp/x", Network: "pods",
		MAC: two.from.String(), Addrs: []netip.Addr{addr(static), addr(a), addr(elsewhere)}}}}
	set()
	send("a leased address that another machine used first", "two", "one", two.udp(a, 9), true)
	send("its neighbour advertisement", "two", "one", two.icmp6(136, a, a), true)
	send("the machine that used it first", "one", "two", one.udp(a, 9), false)
	send("a leased address of another block", "two", "one", two.udp(elsewhere, 9), true)
}
