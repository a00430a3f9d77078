package dhcp

import (
	"bytes"
	"context"
	"encoding/hex"
	"net"
	"net/netip"
	"slices"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
)

// RFC 2131 §4.2 identifies a client by option 61 alone. But clones of a disk have the same one, and a machine has
// several: in its firmware, its installer and each system. So a client is a MAC together with an identifier, and a
// new identifier inherits the lease of its MAC unless that one is still in use, as it is with ipvlan.

const (
	startTime  = 10 * time.Second // a client may check a new address for so long before it answers for it
	rebootTime = 5 * time.Minute  // a released lease keeps its name and its reservation from a clone
)

// clientKey identifies a client on a network.
type clientKey struct{ network, mac, id string }

func keyOf(network string, c Client) clientKey {
	if len(c.ID) == 7 && c.ID[0] == 1 && bytes.Equal(c.ID[1:], c.MAC) { // it only repeats the MAC
		c.ID = nil
	}
	return clientKey{network, string(c.MAC), string(c.ID)}
}

func keyOfLease(v *state.LeaseValue) clientKey {
	mac, _ := net.ParseMAC(v.MAC) // validated
	return keyOf(v.Network, Client{ID: v.ClientID, MAC: mac})
}

// card returns the key that all clients with this MAC share.
func (k clientKey) card() clientKey {
	if k.mac != "" {
		k.id = ""
	}
	return k
}

// owns reports whether a record is the client's lease.
func owns(v *state.LeaseValue, k clientKey) bool { return !v.Declined && keyOfLease(v) == k }

// previous returns the lease that a client had on this link, or nil. Callers hold mu.
func (t *LeaseTable) previous(sn *state.Snapshot, c Client, k clientKey, now time.Time) (last *state.LeaseValue) {
	rank := func(v *state.LeaseValue) int {
		switch own := owns(v, k); {
		case !c.mayKeep(v.Addr), !own && live(v, now):
			return 0
		case !own:
			return 1
		case !live(v, now):
			return 2
		}
		return 3
	}
	best := 0
	for _, v := range t.leasesOf(sn, k) {
		if r := rank(v); r > best || r == best && last != nil && v.Expires > last.Expires {
			last, best = v, r
		}
	}
	return last
}

// supersedes reports whether a client's new lease ends another one. A lease on a link of another node may be that of
// a clone with the same MAC: that node decides, see Resolve.
func (t *LeaseTable) supersedes(c Client, k clientKey, v *state.LeaseValue) bool {
	return owns(v, k) && (v.Server == t.store.Self() || c.canUse(v.Addr))
}

// keptFromClone reports whether a client has to stay with its lease, because another machine that the reservation
// fits has only just released the reserved address. Callers hold mu.
func (t *LeaseTable) keptFromClone(sn *state.Snapshot, r *spec.Reservation, c Client, k clientKey, now time.Time) bool {
	v, ok := lookup(sn, address{k.network, r.Addr})
	if !ok || keyOfLease(v).card() == k.card() || !live(v, now.Add(-rebootTime)) || !reservedFor(r, v) {
		return false
	}
	return t.previous(sn, c, k, now) != nil
}

// inherit gives a client the live lease that its machine had under another identity. The client asks for addr, if
// that is valid.
func (t *LeaseTable) inherit(ctx context.Context, c Client, k clientKey, addr netip.Addr) error {
	leave := t.committing.Unlock
	if c.State != Discovering {
		t.committing.Lock()
	} else if leave = t.offering.leave; !t.offering.enter() {
		return errBusy
	}
	t.mu.Lock()
	v, reserved := t.predecessor(t.store.Snapshot(), c, k, addr)
	t.mu.Unlock()
	leave()
	if v == nil || !v.Declined && !t.replaced(ctx, v, c, k, reserved) {
		return nil
	}
	return t.amend(ctx, v, func(next *state.LeaseValue) {
		next.MAC, next.ClientID, next.Declined = c.MAC.String(), slices.Clone(c.ID), false
	})
}

// predecessor returns the live record that a client without a lease may inherit: the only lease of its MAC, the
// address at which its MAC was seen, or the lease of the address that is reserved for it. Callers hold mu.
func (t *LeaseTable) predecessor(sn *state.Snapshot, c Client, k clientKey, addr netip.Addr) (
	_ *state.LeaseValue, reserved bool,
) {
	now := t.now()
	usable := func(v *state.LeaseValue) bool { return live(v, now) && c.mayKeep(v.Addr) }
	if addr.IsValid() {
		v, ok := lookup(sn, address{k.network, addr})
		if ok && usable(v) && !owns(v, k) && k.mac != "" && keyOfLease(v).mac == k.mac {
			return v, false
		}
		if c.State != Discovering {
			return nil, false
		}
	}
	same := slices.DeleteFunc(t.leasesOf(sn, k), func(v *state.LeaseValue) bool { return !usable(v) })
	if slices.ContainsFunc(same, func(v *state.LeaseValue) bool { return owns(v, k) }) {
		return nil, false
	}
	for _, r := range t.reservations(sn, c, k.network) {
		if v, ok := lookup(sn, address{k.network, r.Addr}); ok && usable(v) && reservedFor(r, v) {
			return v, true
		}
	}
	if len(same) == 1 {
		return same[0], false
	}
	return nil, false
}

// reservedFor reports whether a reservation is for the machine of a lease.
func reservedFor(r *spec.Reservation, v *state.LeaseValue) bool {
	name, _ := wantedName(v)
	return r.For(v.MAC, hex.EncodeToString(v.ClientID), name, "")
}

// replaced reports whether the client of a lease is gone, and c has taken its place.
func (t *LeaseTable) replaced(ctx context.Context, v *state.LeaseValue, c Client, k clientKey, reserved bool) bool {
	old := keyOfLease(v)
	name, _ := wantedName(v)
	sameCard := old.mac == k.mac
	vague := sameCard && (old.id == "" || k.id == "")
	switch {
	case sameCard && name != "" && name == c.Hostname, vague && c.State == Renewing:
		return true
	case !vague && t.now().Sub(time.Unix(v.Granted, 0)).Abs() < startTime:
		return false
	}
	answers, known := t.answers(ctx, v)
	return known && !answers || !known && (vague || sameCard && reserved)
}

// amend changes a record, unless somebody else has changed it since it was read.
func (t *LeaseTable) amend(ctx context.Context, v *state.LeaseValue, change func(*state.LeaseValue)) error {
	_, err := t.store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		now, ok := lookup(sn, address{v.Network, v.Addr})
		if !ok || now.Expires != v.Expires || now.Hostname != v.Hostname || now.Server != v.Server ||
			keyOfLease(now) != keyOfLease(v) {
			return nil, nil
		}
		next := *now
		change(&next)
		op := state.Put(state.Lease, state.KindLease, next.Key(), next)
		old, _ := sn.Get(state.ID{Class: state.Lease, Kind: state.KindLease, Key: next.Key()})
		op.Gen = old.Version.Gen // a renewal on another node at the same time wins
		return []state.Op{op}, nil
	})
	return err
}
