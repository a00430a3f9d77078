package dhcp

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"nodenet/internal/state"
)

// Store holds the replicated records; *state.Store is one.
type Store interface {
	Self() state.NodeID
	Snapshot() *state.Snapshot
	Write(ctx context.Context, fn func(*state.Snapshot) ([]state.Op, error)) (uint64, error)
	Report(ctx context.Context, fn func(*state.Snapshot) ([]state.Op, error)) (uint64, error)
	Subscribe() *state.Feed
}

// Allocation is an address for a client, with the ops that must be committed
// together with its lease or offer, such as opening a block.
type Allocation struct {
	Addr   netip.Addr
	Subnet Subnet
	Ops    []state.Op
}

// AllocateFunc chooses an address for a client that has no live lease. It runs
// inside a Write, so that sn holds everything written before, and must be
// quick. It must not return an address for which reserved is true, nor one that
// another endpoint has: leased and offered addresses are reserved. When
// c.Requested is free, it must return that: this is how a LeaseTable asks about
// one address. Errors: ErrExhausted, wrapped with the reason, when none is left.
type AllocateFunc func(sn *state.Snapshot, network string, c Client,
	reserved func(netip.Addr) bool) (Allocation, error)

const (
	offerTime      = 30 * time.Second // an offered address is reserved
	quarantineTime = 10 * time.Minute // a declined address is not given out
	// An expired lease keeps the client's name in DNS for graceTime. Other nodes than
	// its server end it after foreignGraceTime: the server may be gone for good, or
	// merely cut off and renewing.
	graceTime        = 5 * time.Minute
	foreignGraceTime = time.Hour
	// A machine that was off for so long still gets the address that it had, unless
	// all others were in use.
	rememberTime = 30 * 24 * time.Hour
	maxOffers    = 4096 // bounds the memory that made-up clients can take
)

// LeaseTable has the leases of all networks: offers in memory, leases as records
// of class Lease. Any node renews any lease, because the record names its client.
// It is safe for concurrent use; its fields are set before the first call.
type LeaseTable struct {
	// Room returns what is left of the addresses of a network. Nil, or a nil result: not known.
	Room func(network string) *Room
	Now  func() time.Time // nil: time.Now
	// Settle returns when clients can use the addresses that they have at a revision, or
	// when that takes too long. Nil: they always can.
	Settle func(ctx context.Context, rev uint64)
	// Link asks the machines. Nil: none is asked, and a client without a record is refused.
	Link   Link
	Report func(text string) // takes what an operator should hear of; nil: nobody does
	// Unusable describes the reservations of a network that are never given out. Nil: not known.
	Unusable func(network string) []string
	Boot     Boot

	store    Store
	allocate AllocateFunc
	feed     *state.Feed

	offering line // see reserve; taken before mu
	// committing is taken before mu by other requests. The store takes mu for each lease that it writes, and must not
	// wait behind thousands of clients.
	committing sync.Mutex
	gathering  Gathering

	mu       sync.Mutex
	byAddr   map[address]*offer
	byClient map[clientKey]*offer
	// clients finds the leases of a MAC, and names those that ask for a host name. They may
	// be out of date: every hit is checked against a snapshot.
	clients map[clientKey][]netip.Addr
	names   map[nameKey][]netip.Addr
	// The keys of these two that Resolve has to look at.
	sharedCards map[clientKey]bool
	sharedNames map[nameKey]bool
	full        map[string]time.Time // when a network was last reported to be full

	answered map[rivalry]bool // belongs to Resolve
	steps    steps

	dnsUsers atomic.Pointer[map[address]string] // see probeDNS
}

// address is an address of a network.
type address struct {
	network string
	addr    netip.Addr
}

// lookup returns the record of a lease.
func lookup(sn *state.Snapshot, a address) (*state.LeaseValue, bool) {
	l := sn.NewLease(a.network, a.addr)
	r, _ := sn.Get(state.ID{Class: state.Lease, Kind: state.KindLease, Key: l.Key()})
	return state.Claim[state.LeaseValue](&r) // one that this version cannot use is not free
}

type offer struct {
	lease  Lease // Expires is the end of the offer
	client clientKey
}

// NewLeaseTable returns the table of a store's leases.
func NewLeaseTable(store Store, allocate AllocateFunc) *LeaseTable {
	t := &LeaseTable{store: store, allocate: allocate, feed: store.Subscribe(), byAddr: make(map[address]*offer),
		byClient: make(map[clientKey]*offer), full: make(map[string]time.Time)}
	t.rebuild(store.Snapshot())
	return t
}

func (t *LeaseTable) now() time.Time {
	if t.Now != nil {
		return t.Now()
	}
	return time.Now()
}

// live reports whether a record reserves its address: the lease has not expired,
// or the address is quarantined.
func live(v *state.LeaseValue, now time.Time) bool { return v.Expires > now.Unix() }

// rebuild makes the index from a snapshot. Callers hold mu, if there are others.
func (t *LeaseTable) rebuild(sn *state.Snapshot) {
	t.clients, t.names = make(map[clientKey][]netip.Addr, len(t.clients)), make(map[nameKey][]netip.Addr, len(t.names))
	t.sharedCards, t.sharedNames = make(map[clientKey]bool), make(map[nameKey]bool)
	for _, v := range state.All[state.LeaseValue](sn) {
		t.index(v)
	}
}

func (t *LeaseTable) index(v *state.LeaseValue) {
	if v.Declined || !t.ours(v) {
		return
	}
	if k := keyOfLease(v).card(); addTo(t.clients, k, v.Addr) > 1 {
		t.sharedCards[k] = true
	}
	if name, s := wantedName(v); name != "" {
		if n := (nameKey{v.Network, name}); addTo(t.names, n, v.Addr) > 1 || s == waiting {
			t.sharedNames[n] = true
		}
	}
}

// addTo puts an address into an index, and returns how many the key has.
func addTo[K comparable](index map[K][]netip.Addr, k K, a netip.Addr) int {
	if i, found := slices.BinarySearchFunc(index[k], a, netip.Addr.Compare); !found {
		index[k] = slices.Insert(index[k], i, a)
	}
	return len(index[k])
}

// ours reports whether a lease is one that this node can renew.
func (t *LeaseTable) ours(v *state.LeaseValue) bool { return !v.Local || v.Server == t.store.Self() }

// follow brings the index up to date. Callers hold mu.
func (t *LeaseTable) follow() {
	changed, all, newest := t.feed.Take()
	if all {
		t.rebuild(newest)
	}
	for i := range changed {
		if v, ok := state.Lookup[state.LeaseValue](newest, changed[i].ID); ok {
			t.index(v)
		}
	}
}

// leasesOf returns the leases with a client's MAC, ended ones included. Callers hold mu.
func (t *LeaseTable) leasesOf(sn *state.Snapshot, k clientKey) (list []*state.LeaseValue) {
	t.follow()
	for _, a := range t.clients[k.card()] {
		if v, ok := lookup(sn, address{k.network, a}); ok && !v.Declined && keyOfLease(v).card() == k.card() {
			list = append(list, v)
		}
	}
	return list
}

// Offered reports whether an address is offered to a client at the moment. An
// allocator that serves others from the same range leaves it alone.
func (t *LeaseTable) Offered(network string, addr netip.Addr) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.offerOf(address{network, addr}, t.now()) != nil
}

// offerOf returns the offer of an address, or nil. Callers hold mu.
func (t *LeaseTable) offerOf(a address, now time.Time) *offer {
	if o := t.byAddr[a]; o != nil && now.Before(o.lease.Expires) {
		return o
	}
	return nil
}

// offer reserves an address; at most one for a client. Callers hold mu.
func (t *LeaseTable) offer(o *offer) {
	a := address{o.client.network, o.lease.Addr}
	t.withdraw(o.client)
	if old := t.byAddr[a]; old != nil {
		t.withdraw(old.client)
	}
	t.byAddr[a], t.byClient[o.client] = o, o
}

// withdraw ends a client's offer. Callers hold mu.
func (t *LeaseTable) withdraw(k clientKey) {
	if o := t.byClient[k]; o != nil {
		delete(t.byClient, k)
		delete(t.byAddr, address{k.network, o.lease.Addr})
	}
}

// expireOffers removes offers that no client took. Callers hold mu.
func (t *LeaseTable) expireOffers(now time.Time) {
	for k, o := range t.byClient {
		if !now.Before(o.lease.Expires) {
			t.withdraw(k)
		}
	}
}

// Count returns the number of live leases on a network.
func (t *LeaseTable) Count(network string) (leases int) {
	now := t.now()
	for _, v := range state.All[state.LeaseValue](t.store.Snapshot()) {
		if v.Network == network && v.Bound() && t.ours(v) && live(v, now) {
			leases++
		}
	}
	return leases
}

// sweepBatch bounds one transaction of Sweep.
const sweepBatch = 512

// Sweep ends leases that expired, after their grace time, and forgets those that
// ended long ago. It also moves leases after a step of the clock. It returns how many it has changed.
func (t *LeaseTable) Sweep(ctx context.Context) (done int, err error) {
	for {
		n := 0
		_, err := t.store.Report(ctx, func(sn *state.Snapshot) (ops []state.Op, _ error) {
			now := t.now()
			booted := t.booted(now)
			steady := t.isSteady(now)
			for r, v := range state.All[state.LeaseValue](sn) {
				if len(ops) == sweepBatch {
					break
				}
				if next := t.redated(v, booted, steady); next != nil {
					ops = append(ops, state.Put(state.Lease, state.KindLease, r.ID.Key, *next))
					continue
				}
				if !steady || !t.overdue(v, now) {
					continue
				}
				if !v.Bound() {
					ops = append(ops, state.Del(state.Lease, state.KindLease, r.ID.Key))
				} else {
					end := v.End(v.Expires)
					end.Gen = r.Version.Gen // a renewal by a node that is cut off wins
					ops = append(ops, end)
				}
			}
			n = len(ops)
			return ops, nil
		})
		if err != nil {
			return done, fmt.Errorf("remove expired leases: %w", err)
		}
		if done += n; n < sweepBatch {
			break
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.expireOffers(t.now())
	t.rebuild(t.store.Snapshot()) // without the leases that are gone
	return done, nil
}

// overdue reports whether this node should end a lease or remove its record.
func (t *LeaseTable) overdue(v *state.LeaseValue, now time.Time) bool {
	grace := graceTime
	if v.Server != t.store.Self() {
		grace = foreignGraceTime
	} else if v.Declined {
		grace = 0
	}
	if v.Ended {
		grace += rememberTime
	}
	return !now.Before(time.Unix(v.Expires, 0).Add(grace))
}
