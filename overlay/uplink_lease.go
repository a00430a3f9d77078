package overlay

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"nodenet/api"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/health"
)

// The host's DHCP client listens on the card, and most get no packets there once it is a port. So the daemon renews
// the lease of an IPv4 address that has moved. The address is permanent in the kernel, and outlasts a stopped daemon.
//
// An address of DHCPv6 is permanent too, and is not renewed: a client that is offered it must test it for duplicates,
// and declines it (RFC 8415 section 18.2.10.1).

const (
	// A failed renewal is repeated after half the distance to the lease's end, within these bounds.
	leastRetry = 10 * time.Second
	mostRetry  = 10 * time.Minute
	// longestLease stands in for an infinite one. Its seconds fit into 32 bits.
	longestLease = 365 * 24 * time.Hour

	staticAddressFix = "configure a static address outside the DHCP range on the host"
)

var (
	leaseNotRenewed = health.Warning("uplink-lease")
	leaseEnded      = health.Failure("uplink-lease-ended")

	errNewerLease = errors.New("the host has leased another address since")
)

// UplinkLease is an IPv4 address that a card has leased by DHCP, and that its bridge has now.
type UplinkLease struct {
	Bridge int // the index
	Addr   netip.Addr
	MAC    net.HardwareAddr
	// ClientIDs are those that the host's client may have used, the likeliest first. An empty one stands for none.
	ClientIDs [][]byte
}

// RenewFunc asks the LAN's DHCP server to prolong a lease. It returns the lease time and the accepted identifier.
type RenewFunc func(context.Context, UplinkLease) (lasts time.Duration, clientID []byte, err error)

type leaseKey struct {
	dev    string
	prefix netip.Prefix
}

// movedLease is what the record of a card says about a lease, and how its renewal stands.
type movedLease struct {
	end         time.Time
	bridge      string
	clientID    []byte
	unconfirmed bool // the card waits for Confirm
	replaced    bool // the card has a later lease; a server gives a client only one

	due time.Time // of the next attempt; zero: at once
	err error     // of the last attempt
}

// leaseRenewals are the leases of all uplinks.
type leaseRenewals struct {
	renew RenewFunc
	wake  chan struct{}
	busy  sync.Mutex // held during attempts

	mu  sync.Mutex
	all map[leaseKey]movedLease
}

// follow takes the leases from the records of the cards. Callers hold the lock of the records.
func (r *leaseRenewals) follow(cards map[string]*card) {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := map[leaseKey]movedLease{}
	for dev, c := range cards {
		for prefix, end := range c.Leases {
			if c.Returned || !prefix.Addr().Is4() {
				continue
			}
			key := leaseKey{dev, prefix}
			l := r.all[key]
			if !l.end.Equal(end) { // it is new, or the host's client has renewed it
				l = movedLease{end: end}
				reconcile.Wake(r.wake)
			}
			l.bridge = c.Bridge
			l.clientID = c.ClientID
			l.unconfirmed = c.pending()
			l.replaced = prefix != c.latestLease()
			all[key] = l
		}
	}
	r.all = all
}

// latestLease returns the IPv4 address that was leased last. The kernel lists those of a subnet in that order.
func (c *card) latestLease() netip.Prefix {
	for _, p := range slices.Backward(c.Addrs) {
		if _, leased := c.Leases[p]; leased && p.Addr().Is4() {
			return p
		}
	}
	return netip.Prefix{}
}

func (r *leaseRenewals) list() map[leaseKey]movedLease {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.all)
}

// update changes a lease, unless it is gone.
func (r *leaseRenewals) update(key leaseKey, change func(*movedLease)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if l, ok := r.all[key]; ok {
		change(&l)
		r.all[key] = l
	}
}

// keepLeases renews each lease at once, and then after half its time, until ctx ends.
func (o *Overlay) keepLeases(ctx context.Context) error {
	for {
		o.renewLeases(ctx, func(l movedLease) bool { return !time.Now().Before(l.due) })
		var next <-chan time.Time
		if all := slices.Collect(maps.Values(o.leases.list())); len(all) > 0 {
			first := slices.MinFunc(all, func(a, b movedLease) int { return a.due.Compare(b.due) })
			next = time.After(time.Until(first.due))
		}
		select {
		case <-ctx.Done():
			return nil
		case <-o.leases.wake:
		case <-next:
		}
	}
}

// renewLeases makes one attempt for some leases. It first waits for attempts that are in progress.
func (o *Overlay) renewLeases(ctx context.Context, which func(movedLease) bool) {
	o.leases.busy.Lock()
	defer o.leases.busy.Unlock()
	for key, l := range o.leases.list() {
		if !which(l) {
			continue
		}
		err := o.renewLease(ctx, key, l)
		if err == nil || ctx.Err() != nil {
			continue
		}
		if l.err == nil {
			o.log.Warn("DHCP lease of an uplink not renewed", "card", key.dev, "addr", key.prefix.Addr(), "err", err)
		}
		o.leases.update(key, func(l *movedLease) {
			l.err = err
			l.due = time.Now().Add(min(max(time.Until(l.end).Abs()/2, leastRetry), mostRetry))
		})
	}
}

func (o *Overlay) renewLease(ctx context.Context, key leaseKey, l movedLease) error {
	if l.replaced {
		return errNewerLease
	}
	request, err := o.requestFor(key, l)
	if err != nil {
		return err
	}
	began := time.Now()
	lasts, clientID, err := o.leases.renew(ctx, request)
	if err != nil {
		return err
	}
	lasts = min(lasts, longestLease)
	end := began.Add(lasts).Truncate(time.Second)
	return o.cards.edit(func(all map[string]*card, _ func() error) error {
		if c := all[key.dev]; c != nil && !c.Leases[key.prefix].IsZero() {
			c.Leases[key.prefix] = end
			c.ClientID = clientID
		}
		o.leases.update(key, func(l *movedLease) {
			l.end = end
			l.clientID = clientID
			l.err = nil
			l.due = began.Add(max(lasts/2, leastRetry))
		})
		return nil
	})
}

// requestFor describes a lease as the host's client may have got it.
func (o *Overlay) requestFor(key leaseKey, l movedLease) (UplinkLease, error) {
	k, err := o.netlink()
	if err != nil {
		return UplinkLease{}, err
	}
	port, err := k.h.LinkByName(key.dev)
	if err != nil {
		return UplinkLease{}, fmt.Errorf("look up %s: %w", key.dev, err)
	}
	bridge, err := k.h.LinkByName(l.bridge)
	if err != nil {
		return UplinkLease{}, fmt.Errorf("look up %s: %w", l.bridge, err)
	}
	hw := port.Attrs().HardwareAddr
	const ethernet = 1 // many clients send the hardware type and the MAC (RFC 2132 section 9.14)
	var ids [][]byte
	for _, id := range [][]byte{l.clientID, nil, append([]byte{ethernet}, hw...)} {
		if !slices.ContainsFunc(ids, func(other []byte) bool { return slices.Equal(id, other) }) {
			ids = append(ids, id)
		}
	}
	return UplinkLease{Bridge: bridge.Attrs().Index, Addr: key.prefix.Addr(), MAC: hw, ClientIDs: ids}, nil
}

// refusal returns why a card cannot stay an uplink, or nil.
func (r *leaseRenewals) refusal(dev string) error {
	for key, l := range r.list() {
		if key.dev == dev && l.err != nil {
			return api.Invalid("%s cannot stay an uplink: its address %s came by DHCP, and the lease cannot be renewed "+
				"on %s (%v), so another machine could get it: %s", dev, key.prefix.Addr(), l.bridge, l.err, staticAddressFix)
		}
	}
	return nil
}

// report adds the leases whose last renewal has failed.
func (r *leaseRenewals) report(s *health.Report) {
	all := r.list()
	byAddr := func(a, b leaseKey) int { return comparePrefixes(a.prefix, b.prefix) }
	for _, key := range slices.SortedFunc(maps.Keys(all), byAddr) {
		l := all[key]
		lease := fmt.Sprintf("the DHCP lease of %s on %s", key.prefix.Addr(), l.bridge)
		fix := "reserve the address in the DHCP server, or " + staticAddressFix
		if l.replaced {
			fix = "reboot the host, which then has only the new address"
		}
		switch {
		case l.err == nil:
		case time.Now().Before(l.end):
			s.Add(leaseNotRenewed, key.dev, fmt.Sprintf("%s ends at %s UTC, and is not renewed: %v", lease,
				l.end.UTC().Format(time.DateTime), l.err), fix)
		default:
			s.Add(leaseEnded, key.dev, fmt.Sprintf("%s has ended, and the host still uses the address: %v", lease, l.err), fix)
		}
	}
}
