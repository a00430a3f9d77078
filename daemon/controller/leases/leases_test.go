package leases_test

import (
	"net/netip"
	"testing"

	"nodenet/api"
	"nodenet/daemon/controller/leases"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// TestEnd: an address alone names a lease unless two networks have it, and a lease on
// another node's own LAN is that node's to end.
func TestEnd(t *testing.T) {
	env := fake.New(t)
	c := leases.Leases{Env: env.Env}
	for _, l := range []state.LeaseValue{
		{Network: "pods", Addr: netip.MustParseAddr("10.244.0.7")},
		{Network: "vms", Addr: netip.MustParseAddr("10.244.0.7")},
		{Network: "lan", Addr: netip.MustParseAddr("10.9.0.7"), Local: true, Server: "another"},
		{Network: "lan", Addr: netip.MustParseAddr("10.9.0.8"), Local: true, Server: env.Self},
	} {
		env.Put(state.Put(state.Lease, state.KindLease, l.Key(), l))
	}
	for _, tt := range []struct{ which, code string }{
		{"10.244.0.7", api.CodeInvalid},
		{"vms/10.244.0.7", ""},
		{"vms/10.244.0.7", api.CodeNotFound},
		{"10.244.0.7", ""},
		{"10.9.0.7", api.CodeNotFound},
		{"10.9.0.8", ""},
	} {
		if err := c.End(t.Context(), tt.which); (err != nil || tt.code != "") && fake.Code(err) != tt.code {
			t.Errorf("end %s: %v, want %q", tt.which, err, tt.code)
		}
	}
	if left := leases.List(env.Store.Snapshot()); len(left) != 1 || left[0].Network != "lan" {
		t.Errorf("left: %+v", left)
	}
}

// TestReserve: the address alone says which network is meant, and what a Nodefile reserves
// is given free there.
func TestReserve(t *testing.T) {
	env := fake.New(t)
	c := leases.Leases{Env: env.Env}
	r, err := spec.ParseReservation("", "10.244.0.9", "02:00:00:00:00:01")
	if err != nil {
		t.Fatal(err)
	}
	if got, err := c.Reserve(t.Context(), r); err != nil || got.Network != "pods" {
		t.Fatalf("%+v, %v", got, err)
	}
	r.Addr = netip.MustParseAddr("192.0.2.9")
	if _, err := c.Reserve(t.Context(), r); fake.Code(err) != api.CodeInvalid {
		t.Errorf("an address of no network: %v", err)
	}
	r.Network = "pods"
	const outside = "reserve 192.0.2.9: no host address of pods: `nodectl network ls` lists the ranges"
	if _, err := c.Reserve(t.Context(), r); err == nil || err.Error() != outside {
		t.Errorf("an address outside the named network: %v", err)
	}
	declared := spec.Reservation{Network: "pods", Addr: netip.MustParseAddr("10.244.0.8"), Name: "printer"}
	env.Put(state.Put(state.Owner, state.KindReservation, declared.Key(), declared))
	if n := len(leases.Reserved(env.Store.Snapshot())); n != 2 {
		t.Errorf("%d reservations, want 2", n)
	}
	for which, code := range map[string]string{"10.244.0.9": "", "pods/10.244.0.8": api.CodeInvalid, "10.244.0.7": api.CodeNotFound} {
		if err := c.Unreserve(t.Context(), which); (err != nil || code != "") && fake.Code(err) != code {
			t.Errorf("%s: %v, want %q", which, err, code)
		}
	}
}

// A request may have the MAC in any form, but not in the place of a name.
func TestReserveMACForms(t *testing.T) {
	c := leases.Leases{Env: fake.New(t).Env}
	addr := netip.MustParseAddr("10.244.0.9")
	got, err := c.Reserve(t.Context(), spec.Reservation{Addr: addr, MAC: "52-54-00-AB-CD-56"})
	if err != nil || got.MAC != "52:54:00:ab:cd:56" {
		t.Errorf("%+v, %v", got, err)
	}
	for _, name := range []string{"52-54-00-ab-cd-56", "52-54-00-ab-cd"} {
		if _, err := c.Reserve(t.Context(), spec.Reservation{Addr: addr, Name: name}); fake.Code(err) != api.CodeInvalid {
			t.Errorf("name %s: %v", name, err)
		}
	}
}
