package ipam

import (
	"errors"
	"fmt"
	"net/netip"
	"testing"
	"time"

	"nodenet/internal/state"
)

// visit leases an address to a new machine, for an hour that is long over.
func (n *simNode) visit(t *testing.T, machine int, patient bool) (a netip.Addr, _ error) {
	t.Helper()
	mac := fmt.Sprintf("02:00:00:00:01:%02x", machine)
	ended := noon.Add(time.Duration(machine-1000) * time.Minute).Unix()
	err := write(n.store, func(sn *state.Snapshot) ([]state.Op, error) {
		g, ops, err := n.alloc.Allocate(sn, n.id, Request{Network: home, RingID: ringID, ID: LeaseClient(mac), MAC: mac,
			Now: noon, Patient: patient})
		l := state.LeaseValue{Network: home.Name, Addr: g.Addr, MAC: mac, Server: n.id}
		a = g.Addr
		return append(ops, l.End(ended)), err
	})
	if err != nil && !errors.Is(err, ErrUnusedElsewhere) {
		t.Fatalf("machine %d: %v", machine, err)
	}
	return a, err
}

func TestRememberedAddressesGoLast(t *testing.T) {
	c, owner, other := twoBoxes(t)
	owner.sees(other, state.Alive, noon.Add(-time.Hour))
	other.sees(owner, state.Alive, noon.Add(-time.Hour))
	if err := Balance(t.Context(), other.store, other.id, ringID, NetworkSpec(home), c); err != nil {
		t.Fatal(err)
	}
	if err := Grow(t.Context(), other.store, other.id, ringID, NetworkSpec(home), netip.Prefix{}, c); err != nil {
		t.Fatal(err)
	}
	c.sync(t)
	had := map[netip.Addr]int{}
	fill := func(n *simNode) error {
		for {
			a, err := n.visit(t, len(had), true)
			if _, again := had[a]; again || err != nil {
				return err
			}
			had[a] = len(had)
		}
	}
	if err := fill(owner); err == nil {
		t.Fatalf("after %d machines, one got a remembered address, although the other node has unused ones", len(had))
	}
	c.sync(t)
	if err := fill(other); err != nil || len(had) != 127 {
		t.Fatalf("a remembered address was given after %d of 127 (%v)", len(had), err)
	}
	c.sync(t)
	if a, err := owner.visit(t, 200, true); err != nil || had[a] != 0 {
		t.Errorf("machine %d lost its address, not the one that has been away longest (%v)", had[a], err)
	}
}
