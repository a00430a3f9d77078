package dhcp

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"

	"nodenet/internal/state"
)

// Binding is an address that a machine had when the daemon last ran.
type Binding struct {
	MAC  net.HardwareAddr
	Addr netip.Addr
}

// Recover gives leases of duration d to the machines of a network whose records were lost. If the tables were restored
// from a snapshot, the bindings also overrule this node's records, which are older.
func (t *LeaseTable) Recover(ctx context.Context, network string, had []Binding, d time.Duration, restored bool) error {
	n := 0
	for _, b := range had {
		var ops []state.Op
		if _, err := t.store.Write(ctx, func(sn *state.Snapshot) (_ []state.Op, err error) {
			t.mu.Lock()
			defer t.mu.Unlock()
			ops, err = t.recovery(sn, network, b, had, d, restored)
			return ops, err
		}); err != nil {
			return err
		}
		n += min(1, len(ops))
	}
	if n > 0 {
		t.report(network, "recovered the leases of %d of this node's machines from the kernel", n)
	}
	return nil
}

// recovery returns the ops for one binding. Callers hold mu.
func (t *LeaseTable) recovery(sn *state.Snapshot, network string, b Binding, had []Binding, d time.Duration,
	restored bool) (ops []state.Op, _ error) {
	c, at, now := Client{MAC: b.MAC, Requested: b.Addr}, address{network, b.Addr}, t.now()
	k := keyOf(network, c)
	v, found := lookup(sn, at)
	if found && (!restored || v.Server != t.store.Self()) {
		return nil, nil
	}
	for _, r := range t.reservations(sn, c, network) {
		if !found && r.Addr == b.Addr {
			return nil, nil // the kernel admits a reserved MAC without a lease
		}
	}
	next := t.record(sn, at, c, now, d)
	for _, old := range t.leasesOf(sn, k) {
		admitted := slices.ContainsFunc(had, func(x Binding) bool { return x.Addr == old.Addr && x.MAC.String() == old.MAC })
		switch {
		case old.Addr == b.Addr:
			next.ClientID, next.Hostname, next.Granted = old.ClientID, old.Hostname, old.Granted
			next.Expires, next.SentName = max(next.Expires, old.Expires), old.SentName
		case restored && old.Server == t.store.Self() && !admitted:
			next.ClientID, next.SentName = old.ClientID, old.SentName
			if name, s := wantedName(old); s == holding {
				next.Hostname = name
			}
			ops = append(ops, state.Del(state.Lease, state.KindLease, old.Key()))
		}
	}
	if !found || !live(v, now) {
		l, more, err := t.choose(sn, c, k, now)
		if err != nil && !errors.Is(err, ErrExhausted) {
			return nil, err
		}
		if l.Addr != b.Addr {
			return nil, nil
		}
		ops = append(ops, more...)
	}
	return append(ops, state.Put(state.Lease, state.KindLease, next.Key(), next)), nil
}
