package dhcp

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
)

// reserve chooses the address for Offer, and notes the offer.
func (t *LeaseTable) reserve(ctx context.Context, network string, c Client) (lease Lease, err error) {
	// While one offer opens a block, the others wait for it: they would search the full
	// ones in vain.
	if !t.offering.enter() {
		return Lease{}, errBusy
	}
	defer t.offering.leave()
	var ops []state.Op
	propose := func(sn *state.Snapshot) ([]state.Op, error) {
		lease, ops, err = t.propose(sn, c, keyOf(network, c))
		return ops, err
	}
	// Only a new block needs the disk. The snapshot lacks concurrent writes:
	// Commit finds out whether somebody was faster.
	t.mu.Lock()
	propose(t.store.Snapshot()) // read under the lock, it has the leases whose offers are over
	t.mu.Unlock()
	if err == nil && len(ops) > 0 {
		t.Withdraw(network, c)
		_, err = t.store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
			t.mu.Lock()
			defer t.mu.Unlock()
			return propose(sn)
		})
	}
	return lease, err
}

// propose finds the address for an offer, and notes the offer. Callers hold mu.
func (t *LeaseTable) propose(sn *state.Snapshot, c Client, k clientKey) (Lease, []state.Op, error) {
	now := t.now()
	if l, ops, ok := t.intended(sn, c, k, now); ok {
		l.Expires = now.Add(offerTime)
		t.offer(&offer{lease: l, client: k})
		return l, ops, nil
	}
	if v := t.previous(sn, c, k, now); v != nil {
		if live(v, now) {
			return leaseFrom(v), nil, nil
		}
		c.Requested = v.Addr
	} else if c.Requested.IsValid() {
		if _, had := lookup(sn, address{k.network, c.Requested}); had {
			c.Requested = netip.Addr{} // a clone asks for the address of its original, which may be off
		}
	}
	if o := t.byClient[k]; o != nil && now.Before(o.lease.Expires) && !t.reserved(sn, o.lease.Addr, k, now) &&
		!slices.Contains(c.Withheld, o.lease.Addr) {
		o.lease.Expires = now.Add(offerTime)
		return o.lease, nil, nil
	}
	if len(t.byClient) >= maxOffers {
		if t.expireOffers(now); len(t.byClient) >= maxOffers {
			return Lease{}, nil, fmt.Errorf("%d offers are open: %w", len(t.byClient), ErrExhausted)
		}
	}
	l, ops, err := t.choose(sn, c, k, now)
	if err == nil {
		l.Expires = now.Add(offerTime)
		t.offer(&offer{lease: l, client: k})
	}
	return l, ops, err
}

// Commit records a lease on addr for d, or prolongs it. It returns when the lease
// is on disk. Any error but ErrNotYours, ErrUnknown and ErrExhausted is a fault:
// the client gets no reply and asks again.
func (t *LeaseTable) Commit(ctx context.Context, network string, c Client, addr netip.Addr, d time.Duration) (
	lease Lease, err error,
) {
	k, at := keyOf(network, c), address{network, addr}
	if err := t.inherit(ctx, c, k, addr); err != nil {
		return Lease{}, err
	}
	adopts := t.adopts(ctx, c, k, at)
	t.gathering.Enter()
	defer t.gathering.Leave()
	indexed, fresh, renamed := false, false, ""
	rev, err := t.store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		now := t.now()
		t.mu.Lock()
		defer t.mu.Unlock()
		v, found := lookup(sn, at)
		own := found && owns(v, k)
		var ops []state.Op
		switch o := t.offerOf(at, now); {
		case slices.Contains(c.Withheld, addr):
			return nil, fmt.Errorf("%s is the network's dns_address: %w", addr, ErrNotYours)
		case t.misplaced(sn, c, k, addr, now):
			return nil, fmt.Errorf("%s is not the address reserved for the client: %w", addr, ErrNotYours)
		case found && !own && live(v, now):
			return nil, fmt.Errorf("%s is leased to another client: %w", addr, ErrNotYours)
		case own && live(v, now) && !c.canUse(addr):
			return nil, fmt.Errorf("%s is of another link: %w", addr, ErrNotYours)
		case own && live(v, now):
			lease = leaseFrom(v)
		case o != nil && o.client != k:
			return nil, fmt.Errorf("%s is offered to another client: %w", addr, ErrNotYours)
		case o == nil && !own && !adopts:
			return nil, fmt.Errorf("%s: %w", addr, ErrUnknown)
		default:
			// An attachment may have taken the address since the offer: ask for
			// just this one.
			c := c
			c.Requested = addr
			l, more, err := t.choose(sn, c, k, now)
			if err != nil && !errors.Is(err, ErrExhausted) && !errors.Is(err, ErrLeftToOthers) {
				return nil, err
			}
			if (err != nil || l.Addr != addr) && o == nil && !own {
				return nil, fmt.Errorf("%s: %w", addr, ErrUnknown) // it may be another server's
			}
			if err != nil || l.Addr != addr {
				return nil, fmt.Errorf("%s was taken: %w", addr, ErrNotYours)
			}
			lease, ops = l, more
		}
		fresh = !own || !live(v, now)
		next := t.record(sn, at, c, now, d)
		if own && !v.Ended {
			next.Granted = v.Granted
			next.KeepPort(sn, v)
		}
		if !own {
			v = nil
		}
		t.name(sn, &next, v, c, now)
		next.SentName = sentName(&next, v, c)
		if name, s := wantedName(&next); s == waiting && (v == nil || v.Hostname != next.Hostname) {
			renamed = next.Hostname + ", because another one has its name"
			if t.protected(&next, name) {
				renamed = next.Hostname + ", because the name " + name + " is protected"
			}
		}
		lease.Expires, lease.New = time.Unix(next.Expires, 0), !own || v.Ended
		for _, old := range t.leasesOf(sn, k) {
			if old.Addr != addr && t.supersedes(c, k, old) {
				ops = append(ops, state.Del(state.Lease, state.KindLease, old.Key()))
			}
		}
		t.index(&next) // now, for the writes that come in the same batch
		indexed = true
		return append(ops, state.Put(state.Lease, state.KindLease, next.Key(), next)), nil
	})
	t.committing.Lock()
	t.mu.Lock()
	if err == nil {
		t.withdraw(k)
	} else if indexed {
		t.rebuild(t.store.Snapshot())
	}
	t.mu.Unlock()
	t.committing.Unlock()
	if err == nil && renamed != "" {
		t.report(network, "the machine with MAC %s is called %s", c.MAC, renamed)
	}
	if err == nil && fresh && t.Settle != nil {
		t.Settle(ctx, rev)
	}
	return lease, err
}

// Withdraw ends the offer to a client that took another server's.
func (t *LeaseTable) Withdraw(network string, c Client) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.withdraw(keyOf(network, c))
}

// Release ends the client's lease on addr. Machines do that when they shut down, so
// the address stays the client's until another one needs it.
func (t *LeaseTable) Release(ctx context.Context, network string, c Client, addr netip.Addr) error {
	t.Withdraw(network, c)
	at := address{network, addr}
	_, err := t.store.Report(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		v, ok := lookup(sn, at)
		if !ok || v.Ended || !owns(v, keyOf(network, c)) || !c.canUse(addr) {
			return nil, fmt.Errorf("release %s: %w", addr, ErrUnknown)
		}
		return []state.Op{v.End(t.now().Unix())}, nil
	})
	return err
}

// Decline quarantines an address that the client found in use. Only a client that
// has the address, or was offered it, can do that.
func (t *LeaseTable) Decline(ctx context.Context, network string, c Client, addr netip.Addr) error {
	k, at := keyOf(network, c), address{network, addr}
	_, err := t.store.Write(ctx, func(sn *state.Snapshot) ([]state.Op, error) {
		now := t.now()
		t.mu.Lock()
		defer t.mu.Unlock()
		v, found := lookup(sn, at)
		has := found && owns(v, k) && c.canUse(addr)
		if o := t.offerOf(at, now); !has && (o == nil || o.client != k) {
			return nil, fmt.Errorf("decline %s: %w", addr, ErrUnknown)
		}
		next := t.record(sn, at, c, now, quarantineTime)
		next.MAC, next.ClientID, next.Hostname, next.Declined = "", nil, "", true // it is not known who uses it
		return []state.Op{state.Put(state.Lease, state.KindLease, next.Key(), next)}, nil
	})
	if err == nil {
		t.Withdraw(network, c)
	}
	return err
}

// record is a lease that begins now. Its end is rounded up, so that it never ends
// here before it ends at the client.
func (t *LeaseTable) record(sn *state.Snapshot, at address, c Client, now time.Time, d time.Duration) state.LeaseValue {
	l := sn.NewLease(at.network, at.addr)
	l.MAC, l.ClientID, l.Hostname = c.MAC.String(), slices.Clone(c.ID), leaseName(sn, at, c)
	l.Granted, l.Expires = now.Unix(), now.Add(d+time.Second-time.Nanosecond).Unix()
	l.Boot = t.Boot.ID
	l.Booted = t.booted(now)
	old, _ := lookup(sn, at)
	l.KeepIPv6(old, now.Unix())
	return l
}

func leaseFrom(v *state.LeaseValue) Lease {
	return Lease{Addr: v.Addr, Expires: time.Unix(v.Expires, 0)}
}

// reserved reports whether an address is offered to, or leased by, another client,
// or quarantined. Callers hold mu.
func (t *LeaseTable) reserved(sn *state.Snapshot, addr netip.Addr, k clientKey, now time.Time) bool {
	at := address{k.network, addr}
	if o := t.offerOf(at, now); o != nil && o.client != k {
		return true
	}
	v, ok := lookup(sn, at)
	return ok && live(v, now) && !owns(v, k)
}

// reservations returns those that are for a client.
func (t *LeaseTable) reservations(sn *state.Snapshot, c Client, network string) (list []*spec.Reservation) {
	mac, id := c.MAC.String(), hex.EncodeToString(c.ID)
	for rec, r := range state.Find[spec.Reservation](sn, state.ReservedFor(mac, id, c.Hostname, "")...) {
		if r.Network != network || !r.For(mac, id, c.Hostname, "") {
			continue
		}
		if owner := rec.ID.Owner; owner != "" && owner != t.store.Self() && sn.NewLease(r.Network, r.Addr).Local {
			continue // for a LAN of another node
		}
		list = append(list, r)
	}
	return list
}

// intended returns the address that is reserved for a client, if it can have that one.
func (t *LeaseTable) intended(sn *state.Snapshot, c Client, k clientKey, now time.Time) (Lease, []state.Op, bool) {
	for _, r := range t.reservations(sn, c, k.network) {
		if t.keptFromClone(sn, r, c, k, now) {
			continue
		}
		c.Requested = r.Addr
		if l, ops, err := t.choose(sn, c, k, now); err == nil && l.Addr == r.Addr {
			return l, ops, true
		}
	}
	return Lease{}, nil, false
}

// misplaced reports whether a client should start again, because another address is
// reserved for it.
func (t *LeaseTable) misplaced(sn *state.Snapshot, c Client, k clientKey, addr netip.Addr, now time.Time) bool {
	l, _, ok := t.intended(sn, c, k, now)
	return ok && l.Addr != addr
}

// choose asks the allocator, and checks its answer.
func (t *LeaseTable) choose(sn *state.Snapshot, c Client, k clientKey, now time.Time) (Lease, []state.Op, error) {
	reserved := func(a netip.Addr) bool { return t.reserved(sn, a, k, now) || slices.Contains(c.Withheld, a) }
	a, err := t.allocate(sn, k.network, c, reserved)
	if err != nil {
		return Lease{}, nil, err
	}
	if !a.Addr.Is4() || reserved(a.Addr) {
		return Lease{}, nil, fmt.Errorf("allocate an address on network %s: %s is not free", k.network, a.Addr)
	}
	return Lease{Addr: a.Addr, Subnet: a.Subnet}, a.Ops, nil
}
