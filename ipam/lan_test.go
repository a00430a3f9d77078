package ipam

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
)

var home = spec.Network{Name: "home", Prefix: pfx("192.168.1.0/24"), Block: 30, Overlay: spec.OverlayLAN, NoGateway: true,
	Gateway: ip("192.168.1.1"), First: ip("192.168.1.64"), Last: ip("192.168.1.191"), DHCP: true,
	DNSAddress: ip("192.168.1.70"), Bridge: "br0"}

const (
	laptop = "02:00:00:00:00:0a"
	phone  = "02:00:00:00:00:0b"
)

// twoBoxes serve the LAN home. The first owns all of it.
func twoBoxes(t *testing.T) (c *cluster, owner, other *simNode) {
	c = newCluster(t, 2)
	t.Cleanup(c.close)
	found(t, c.nodes[0], NetworkSpec(home))
	for _, n := range c.nodes {
		put(t, n.store, state.Put(state.Owner, state.KindNetwork, home.Name, home))
	}
	c.sync(t)
	return c, c.nodes[0], c.nodes[1]
}

func (n *simNode) sees(o *simNode, st state.Liveness, since time.Time) {
	n.store.SetLiveness(map[state.NodeID]state.Live{o.id: {State: st, Since: since}})
}

func (n *simNode) gives(mac, addr string, now time.Time) bool {
	g, _, err := n.alloc.Allocate(n.store.Snapshot(), n.id, Request{Network: home, RingID: ringID, ID: LeaseClient(mac),
		MAC: mac, Want: ip(addr), Now: now})
	return err == nil && g.Addr == ip(addr) && g.Prefix == home.Prefix && g.Gateway == home.Gateway
}

func TestAnyServerHonoursReservations(t *testing.T) {
	c, owner, other := twoBoxes(t)
	for _, addr := range []string{"192.168.1.100", "192.168.1.20"} { // in the range, and outside
		r := spec.Reservation{Network: home.Name, Addr: ip(addr), MAC: laptop}
		put(t, owner.store, state.Put(state.Cluster, state.KindReservation, r.Key(), r))
		c.sync(t)
		for i, n := range c.nodes {
			if !n.gives(laptop, addr, noon) || n.gives(phone, addr, noon) {
				t.Errorf("node %d does not give %s to its machine alone", i, addr)
			}
		}
	}
	if other.gives(phone, "192.168.1.101", noon) || !owner.gives(phone, "192.168.1.101", noon) {
		t.Error("a free address is not its owner's alone")
	}
	if owner.gives(phone, "192.168.1.21", noon) || owner.gives(phone, "192.168.1.70", noon) {
		t.Error("an address outside of the range, or that of DNS, is given out")
	}
}

func TestAnnouncedAddressesAreNotGivenOut(t *testing.T) {
	c, owner, other := twoBoxes(t)
	const service, entry, leased = "192.168.1.101", "192.168.1.102", "192.168.1.105"
	free := func() uint64 {
		n, _, err := owner.alloc.Free(owner.store.Snapshot(), owner.id, Request{Network: home, RingID: ringID, Now: noon})
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	lease := state.LeaseValue{Network: home.Name, Addr: ip(leased), MAC: laptop, Server: owner.id,
		Granted: noon.Unix(), Expires: noon.Add(time.Hour).Unix()}
	put(t, owner.store, state.Put(state.Lease, state.KindLease, lease.Key(), lease))
	before := free()

	web := spec.Service{Name: "web", Namespace: "apps", Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}},
		Announce: true, Addresses: []netip.Addr{ip(service), ip(leased)}}
	put(t, other.store, state.Put(state.Cluster, state.KindService, web.Key(), web))
	put(t, other.store, state.Put(state.Owner, state.KindNode, "self", state.Node{Name: "other",
		Advertise: ip("192.168.1.12"), Web: &state.WebEntry{Addrs: []state.WebAddress{{Addr: ip(entry)}}}}))
	c.sync(t)
	if owner.gives(phone, service, noon) || owner.gives(phone, entry, noon) {
		t.Error("an announced address is given out")
	}
	if !owner.gives(laptop, leased, noon) {
		t.Error("a machine loses its lease to a service")
	}
	if got := free(); got != before-2 {
		t.Errorf("%d addresses are free, want %d", got, before-2)
	}

	put(t, other.store, state.Del(state.Cluster, state.KindService, web.Key()))
	c.sync(t)
	if !owner.gives(phone, service, noon) {
		t.Error("the address of a removed service is not free")
	}
}

// The boxes lose each other at noon. In the evening the laptop asks one of them for its old address, and the phone asks
// the owner for it.
func TestExpiredLeaseInAPartition(t *testing.T) {
	const addr = "192.168.1.100"
	evening := noon.Add(8 * time.Hour)
	for name, tt := range map[string]struct {
		granted, expires time.Duration // after noon
		state            state.Liveness
		since            time.Duration
		restarted        bool // the owner, at since
		laptop, phone    bool
	}{
		"in use at noon":        {granted: -time.Hour, expires: time.Hour, state: state.Dead, laptop: true},
		"only suspected":        {granted: -time.Hour, expires: time.Hour, state: state.Suspect, laptop: true},
		"over before noon":      {granted: -2 * time.Hour, expires: -time.Hour, state: state.Dead, phone: true},
		"over before the alarm": {granted: -time.Hour, expires: -time.Second, state: state.Dead},
		"given afterwards":      {granted: time.Hour, expires: 2 * time.Hour, state: state.Dead, phone: true},
		"the owner restarted": {granted: -time.Hour, expires: time.Hour, state: state.Unknown, since: 3 * time.Hour,
			restarted: true},
		"together again":    {granted: -time.Hour, expires: time.Hour, state: state.Alive, since: time.Hour, phone: true},
		"together just now": {granted: -time.Hour, expires: time.Hour, state: state.Alive, since: 8 * time.Hour},
		"over just now":     {granted: -time.Hour, expires: 8 * time.Hour, state: state.Alive},
	} {
		t.Run(name, func(t *testing.T) {
			c, owner, other := twoBoxes(t)
			l := state.LeaseValue{Network: home.Name, Addr: ip(addr), MAC: laptop, Server: owner.id,
				Granted: noon.Add(tt.granted).Unix(), Expires: noon.Add(tt.expires).Unix()}
			put(t, owner.store, state.Put(state.Lease, state.KindLease, l.Key(), l))
			if tt.granted < 0 {
				c.sync(t)
			}
			since := noon.Add(tt.since)
			if tt.restarted {
				put(t, owner.store, state.Put(state.Owner, state.KindNode, "self", state.Node{Started: since.Unix()}))
			}
			owner.sees(other, tt.state, since)
			other.sees(owner, tt.state, since)
			if got := other.gives(laptop, addr, evening); got != tt.laptop {
				t.Errorf("the other box gives it to the laptop: %t", got)
			}
			if got := owner.gives(phone, addr, evening); got != tt.phone {
				t.Errorf("the owner gives it to the phone: %t", got)
			}
			if !owner.gives(laptop, addr, evening) {
				t.Error("the owner refuses it to the laptop")
			}
		})
	}
}

func TestBalance(t *testing.T) {
	c, a, b := twoBoxes(t)
	a.sees(b, state.Alive, noon)
	b.sees(a, state.Alive, noon)
	ring := NetworkSpec(home)
	spare := func(n *simNode) (blocks uint64) {
		sn := n.store.Snapshot()
		for _, p := range TakeOver(sn, Resolve(sn, home.Name, ringID), n.id, ring) {
			blocks += units(p, home.Block)
		}
		return blocks
	}
	balance := func(wantA, wantB uint64) {
		t.Helper()
		for _, n := range []*simNode{b, a, b, a} {
			c.sync(t)
			if err := Balance(t.Context(), n.store, n.id, ringID, ring, c); err != nil {
				t.Fatal(err)
			}
		}
		if spare(a) != wantA || spare(b) != wantB {
			t.Fatalf("%d and %d blocks are unopened, want %d and %d", spare(a), spare(b), wantA, wantB)
		}
	}
	balance(16, 16)
	for i := range 14 * 4 {
		must(t, b, req(home, fmt.Sprint("vm", i)))
	}
	balance(8, 10)
}

// A LAN may be in the Nodefiles of a few nodes, and not in that of the founder.
func TestBalanceAsksForTheRing(t *testing.T) {
	c, a, b := twoBoxes(t)
	a.sees(b, state.Alive, noon)
	b.sees(a, state.Alive, noon)
	floor := home
	floor.Name = "floor"
	if err := Balance(t.Context(), b.store, b.id, ringID, NetworkSpec(floor), c); err != nil {
		t.Fatal(err)
	}
	if ring := Resolve(b.store.Snapshot(), floor.Name, ringID); ring == nil || len(ring.Owned(b.id)) == 0 {
		t.Errorf("the node owns nothing of the ring %+v", ring)
	}
}
