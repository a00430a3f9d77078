package dhcp

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"nodenet/internal/state"
	"nodenet/spec"
)

func TestLeaseGrant(t *testing.T) {
	b := newBed(t)
	addr := b.lease(macA, hostname("VM1.lan"))
	v := b.record(addr)
	if v == nil {
		t.Fatal("no record")
	}
	now := b.clock.Now().Unix()
	if v.MAC != macA.String() || v.Hostname != "vm1" || v.Server != nodeOne || v.Granted != now || v.Expires != now+3600 || v.Declined {
		t.Errorf("record %+v", *v)
	}
	if b.leases.Offered("pods", addr) {
		t.Error("the offer outlived the lease's grant")
	}

	// Renewal: the end moves, the beginning stays, and so does the name that
	// the client does not repeat.
	b.clock.add(30 * time.Minute)
	if out := b.send(msg(dhcpv4.MessageTypeRequest, macA, ciaddr(addr))); out.action != actAck {
		t.Fatalf("renewal: %s (%v)", out.action, out.err)
	}
	v = b.record(addr)
	if v.Granted != now || v.Expires != now+1800+3600 || v.Hostname != "vm1" {
		t.Errorf("renewed record %+v", *v)
	}
	if n := b.leases.Count("pods"); n != 1 {
		t.Errorf("%d leases, want 1", n)
	}
}

func TestLeaseIdentity(t *testing.T) {
	b := newBed(t)
	one := b.lease(macA, clientID("\x00one"))
	if got := b.lease(macB, clientID("\x00one")); got == one {
		t.Errorf("a clone with the same identifier got %s too", got)
	}
	two := b.lease(macA, clientID("\x00two"))
	if two == one {
		t.Errorf("two identifiers on one card share %s", one)
	}
	if three := b.lease(macA); three == one || three == two {
		t.Errorf("no identifier: shares %s", three)
	}
}

func TestLeaseOffers(t *testing.T) {
	b := newBed(t)
	offer := func(mac net.HardwareAddr) netip.Addr {
		t.Helper()
		out := b.send(msg(dhcpv4.MessageTypeDiscover, mac))
		if out.action != actOffer {
			t.Fatalf("%s (%v)", out.action, out.err)
		}
		return addr4(out.reply.YourIPAddr)
	}
	a1, b1 := offer(macA), offer(macB)
	if a1 == b1 {
		t.Fatalf("%s offered to two clients", a1)
	}
	if again := offer(macA); again != a1 {
		t.Errorf("repeated DISCOVER: %s, want %s", again, a1)
	}
	if !b.leases.Offered("pods", a1) {
		t.Error("an offered address is not held")
	}
	// Another server was chosen: the address is free at once.
	b.send(msg(dhcpv4.MessageTypeRequest, macA, serverID(ip("192.0.2.2")), requested(a1)))
	if b.leases.Offered("pods", a1) {
		t.Error("a withdrawn offer is held")
	}
	b.clock.add(31 * time.Second)
	if b.leases.Offered("pods", b1) {
		t.Error("an offer is held beyond its time")
	}
	if len(b.store.Snapshot().Heads()) != 0 || b.store.Snapshot().Rev() > 1 {
		t.Error("offers were written to the tables")
	}
}

// TestLeaseOfferFlood: clients that are made up do not cost memory without
// bound, and addresses only for as long as an offer is held.
func TestLeaseOfferFlood(t *testing.T) {
	b := newBed(t)
	next := uint16(0)
	b.leases.allocate = func(*state.Snapshot, string, Client, func(netip.Addr) bool) (Allocation, error) {
		next++
		return Allocation{Addr: netip.AddrFrom4([4]byte{10, 0, byte(next >> 8), byte(next)})}, nil
	}
	offer := func(i int) error {
		_, err := b.leases.Offer(context.Background(), "pods", Client{MAC: net.HardwareAddr{2, 0, 0, 0, byte(i >> 8), byte(i)}})
		return err
	}
	for i := range maxOffers {
		if err := offer(i); err != nil {
			t.Fatal(err)
		}
	}
	if err := offer(maxOffers); !errors.Is(err, ErrExhausted) {
		t.Errorf("one offer too many: %v", err)
	}
	b.clock.add(offerTime)
	if err := offer(maxOffers); err != nil {
		t.Errorf("after the hold: %v", err)
	}
}

func TestLeaseDecline(t *testing.T) {
	b := newBed(t)
	addr := b.lease(macA)
	b.send(msg(dhcpv4.MessageTypeDecline, macA, requested(addr), serverID(gateway)))
	if v := b.record(addr); v == nil || !v.Declined {
		t.Fatalf("record %+v, want a declined one", v)
	}
	if next := b.lease(macA); next == addr {
		t.Errorf("a declined address was given out again")
	}
	if out := b.send(msg(dhcpv4.MessageTypeRequest, macB, requested(addr))); out.action != actNak {
		t.Errorf("quarantined address: %s, want a NAK", out.action)
	}
	if n := b.leases.Count("pods"); n != 1 {
		t.Errorf("%d leases, want 1: a quarantined address is none", n)
	}
	b.clock.add(quarantineTime + time.Second)
	if n, err := b.leases.Sweep(context.Background()); n != 1 || err != nil {
		t.Errorf("sweep: %d, %v, want the quarantine's end", n, err)
	}
	if next := b.lease(macB); next != addr {
		t.Errorf("after quarantine: %s, want %s", next, addr)
	}
}

// TestLeaseRelease: a machine that releases its address when it shuts down, or is off
// for longer than the lease, has the same one at the next boot. Others may have it
// meanwhile if they need it.
func TestLeaseRelease(t *testing.T) {
	b := newBed(t)
	first, addr := b.lease(macA), b.lease(macB)
	for name, off := range map[string]func(){
		"release": func() {
			b.send(msg(dhcpv4.MessageTypeRelease, macA, ciaddr(first), serverID(gateway)))
			b.send(msg(dhcpv4.MessageTypeRelease, macB, ciaddr(addr), serverID(gateway)))
		},
		"power cut": func() {},
	} {
		off()
		b.clock.add(24 * time.Hour)
		if _, err := b.leases.Sweep(t.Context()); err != nil {
			t.Fatal(err)
		}
		if v := b.record(addr); v == nil || v.Bound() {
			t.Errorf("%s: record %+v, want an ended lease", name, v)
		}
		if n := b.leases.Count("pods"); n != 0 {
			t.Errorf("%s: %d leases", name, n)
		}
		if got := b.lease(macB); got != addr {
			t.Errorf("%s: %s at the next boot, want %s", name, got, addr)
		}
	}
	b.size = 2
	if got := b.lease(net.HardwareAddr{2, 0, 0, 0, 0, 0xc}); got != first {
		t.Errorf("a released address is not free: %s", got)
	}
}

// TestLeaseLocal: on a network that each node has for itself, two nodes lease the same
// address to two clients, and both renew.
func TestLeaseLocal(t *testing.T) {
	c := newClock()
	one, two := newBedFor(t, nodeOne, c), newBedFor(t, nodeTwo, c)
	for _, b := range []*bed{one, two} {
		if _, err := b.store.Write(t.Context(), func(*state.Snapshot) ([]state.Op, error) {
			return []state.Op{state.Put(state.Owner, state.KindNetwork, "pods",
				spec.Network{Name: "pods", Prefix: podsNet, Overlay: spec.OverlayNone})}, nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	addr := one.lease(macA)
	one.pass(two)
	if got := two.lease(macB); got != addr {
		t.Errorf("the second node gives %s, want %s as on the first", got, addr)
	}
	two.pass(one)
	c.add(30 * time.Minute)
	for b, mac := range map[*bed]net.HardwareAddr{one: macA, two: macB} {
		if out := b.send(msg(dhcpv4.MessageTypeRequest, mac, ciaddr(addr))); out.action != actAck {
			t.Errorf("renewal: %s (%v)", out.action, out.err)
		}
		if n := b.leases.Count("pods"); n != 1 {
			t.Errorf("%d leases, want the node's own", n)
		}
	}
	// The same machine image, with one MAC, on both.
	if got := one.lease(macB); got == addr {
		t.Errorf("%s given to two clients of one node", got)
	}
}

// pass gives the shared records to another node.
func (b *bed) pass(to *bed) {
	b.t.Helper()
	var recs []state.Record
	for i := range state.NumBuckets {
		recs = append(recs, b.store.Snapshot().Bucket(i)...)
	}
	if _, err := to.store.Merge(recs, true); err != nil {
		b.t.Fatal(err)
	}
}

func TestLeaseSweep(t *testing.T) {
	b := newBed(t)
	addr := b.lease(macA)
	sweep := func(want int, when string) {
		t.Helper()
		if n, err := b.leases.Sweep(context.Background()); n != want || err != nil {
			t.Errorf("%s: %d removed, %v, want %d", when, n, err, want)
		}
	}
	b.clock.add(time.Hour)
	sweep(0, "at expiry")
	b.clock.add(graceTime)
	sweep(1, "after the grace")
	sweep(0, "again")
	if v := b.record(addr); v == nil || v.Bound() {
		t.Errorf("record %+v, want an ended lease", v)
	}
	b.clock.add(rememberTime)
	sweep(1, "after a month")
	if b.record(addr) != nil {
		t.Error("the record is still there")
	}
}

// TestLeaseMove: a client that moves to a link where its address means nothing
// gets another one, and has one lease only.
func TestLeaseMove(t *testing.T) {
	b := newBed(t)
	old := b.lease(macA)
	b.scope.Subnets = []Subnet{{Prefix: blockTwo, Router: gateway}}
	b.leases.allocate = func(_ *state.Snapshot, _ string, _ Client, held func(netip.Addr) bool) (Allocation, error) {
		return Allocation{Addr: ip("198.51.100.10")}, nil
	}
	if out := b.send(msg(dhcpv4.MessageTypeRequest, macA, ciaddr(old))); out.action != actNak {
		t.Errorf("renewal elsewhere: %s, want a NAK", out.action)
	}
	if got := b.lease(macA); got != ip("198.51.100.10") {
		t.Errorf("got %s", got)
	}
	if b.record(old) != nil {
		t.Error("the lease before is still there")
	}
	if n := b.leases.Count("pods"); n != 1 {
		t.Errorf("%d leases, want 1", n)
	}
}

// TestLeaseReplicated: a lease granted by one node is known to, and renewed by,
// another; and its removal is left to its server first.
func TestLeaseReplicated(t *testing.T) {
	c := newClock()
	one, two := newBedFor(t, nodeOne, c), newBedFor(t, nodeTwo, c)
	addr := one.lease(macA, hostname("vm1"))
	one.pass(two)
	if got := two.lease(macB); got == addr {
		t.Fatalf("%s given to two clients", got)
	}
	c.add(10 * time.Minute)
	if out := two.send(msg(dhcpv4.MessageTypeRequest, macA, ciaddr(addr))); out.action != actAck {
		t.Fatalf("renewal at the other node: %s (%v)", out.action, out.err)
	}
	two.pass(one)
	if v := one.record(addr); v.Server != nodeTwo || v.Hostname != "vm1" || v.Expires != c.Now().Unix()+3600 {
		t.Errorf("after renewal: %+v", *v)
	}
	if l, err := one.leases.Offer(t.Context(), "pods", Client{MAC: macA}); err != nil || l.Addr != addr {
		t.Errorf("the first node offers it %s, %v, want %s", l.Addr, err, addr)
	}
	c.add(time.Hour + graceTime)
	if n, _ := one.leases.Sweep(context.Background()); n != 0 {
		t.Errorf("removed %d leases of another server within its time", n)
	}
	c.add(foreignGraceTime)
	if n, _ := one.leases.Sweep(context.Background()); n != 2 {
		t.Errorf("removed %d leases of a silent server, want 2", n)
	}
	// Leases there from the start are known, too.
	if got := NewLeaseTable(two.store, two.pick); len(got.clients) != 2 {
		t.Errorf("a new table has %d leases, want 2", len(got.clients))
	}
}

// TestLeaseDurable: no ACK before the disk has the lease, and a failure leaves
// nothing behind.
func TestLeaseDurable(t *testing.T) {
	b := newBed(t)
	addr := addr4(b.send(msg(dhcpv4.MessageTypeDiscover, macA)).reply.YourIPAddr)
	b.disk.set(errDisk)
	ctx := context.Background()
	if _, err := b.leases.Commit(ctx, "pods", Client{MAC: macA}, addr, time.Hour); !errors.Is(err, errDisk) {
		t.Fatalf("commit on a full disk: %v", err)
	}
	if b.record(addr) != nil || len(b.leases.clients) != 0 {
		t.Error("a lease exists that was never written")
	}
	if n := b.leases.Count("pods"); n != 0 {
		t.Errorf("%d leases counted, none written", n)
	}
	b.disk.set(nil)
	if _, err := b.leases.Commit(ctx, "pods", Client{MAC: macA}, addr, time.Hour); err != nil {
		t.Errorf("the same request after the disk recovered: %v", err)
	}
}

// TestLeaseConcurrent: many clients at once, each with repeats, and never one
// address for two of them.
func TestLeaseConcurrent(t *testing.T) {
	b := newBed(t)
	const clients = 80
	got := make([]netip.Addr, clients)
	var wg sync.WaitGroup
	for i := range clients {
		wg.Go(func() {
			c := Client{MAC: net.HardwareAddr{2, 0, 0, 0, 1, byte(i)}, OnLink: []Subnet{pods}}
			for range 3 {
				l, err := b.leases.Offer(context.Background(), "pods", c)
				if err == nil {
					l, err = b.leases.Commit(context.Background(), "pods", c, l.Addr, time.Hour)
				}
				if err != nil || got[i].IsValid() && got[i] != l.Addr {
					t.Errorf("client %d: %v (had %v), %v", i, l.Addr, got[i], err)
				}
				got[i] = l.Addr
			}
		})
	}
	wg.Wait()
	seen := make(map[netip.Addr]int)
	for i, a := range got {
		if j, dup := seen[a]; dup {
			t.Errorf("%s for clients %d and %d", a, i, j)
		}
		seen[a] = i
	}
	if n := b.leases.Count("pods"); n != clients {
		t.Errorf("%d leases, want %d", n, clients)
	}
}

// TestLeaseDistrustsPick: an allocator that returns a leased address is an
// error, not a duplicate.
func TestLeaseDistrustsPick(t *testing.T) {
	b := newBed(t)
	addr := b.lease(macA)
	b.leases.allocate = func(*state.Snapshot, string, Client, func(netip.Addr) bool) (Allocation, error) {
		return Allocation{Addr: addr}, nil
	}
	if out := b.send(msg(dhcpv4.MessageTypeDiscover, macB)); out.action != dropFault {
		t.Errorf("%s, want a fault", out.action)
	}
}

func BenchmarkLease(b *testing.B) {
	store, err := state.NewStore(state.Options{Self: nodeOne, Epoch: 1})
	if err != nil {
		b.Fatal(err)
	}
	defer store.Close()
	next := uint32(0)
	book := NewLeaseTable(store, func(_ *state.Snapshot, _ string, c Client, _ func(netip.Addr) bool) (Allocation, error) {
		if c.Requested.IsValid() {
			return Allocation{Addr: c.Requested}, nil
		}
		next++
		return Allocation{Addr: netip.AddrFrom4([4]byte{10, byte(next >> 16), byte(next >> 8), byte(next)})}, nil
	})
	ctx := context.Background()
	i := 0
	for b.Loop() {
		i++
		c := Client{MAC: net.HardwareAddr{2, 0, byte(i >> 24), byte(i >> 16), byte(i >> 8), byte(i)}}
		l, err := book.Offer(ctx, "pods", c)
		if err == nil {
			_, err = book.Commit(ctx, "pods", c, l.Addr, time.Hour)
		}
		if err != nil {
			b.Fatal(fmt.Errorf("client %d: %w", i, err))
		}
	}
}

// TestLeaseNew: one line in the log for each lease, not for its renewals.
func TestLeaseNew(t *testing.T) {
	b := newBed(t)
	commit := func(want bool) {
		t.Helper()
		if l, err := b.leases.Commit(t.Context(), "pods", Client{MAC: macA}, ip("192.0.2.10"), time.Hour); err != nil || l.New != want {
			t.Errorf("new %v, %v, want %v", l.New, err, want)
		}
	}
	b.send(msg(dhcpv4.MessageTypeDiscover, macA))
	commit(true)
	commit(false)
	b.send(msg(dhcpv4.MessageTypeRelease, macA, ciaddr(ip("192.0.2.10")), serverID(gateway)))
	commit(true)
}

// TestOfferWithoutDisk: a slow disk delays leases, which must be on it, and not the offers
// to others.
func TestOfferWithoutDisk(t *testing.T) {
	b := newBed(t)
	addr := addr4(b.send(msg(dhcpv4.MessageTypeDiscover, macA)).reply.YourIPAddr)
	b.disk.mu.Lock() // the disk hangs
	done := make(chan error)
	go func() {
		_, err := b.leases.Commit(context.Background(), "pods", Client{MAC: macA}, addr, time.Hour)
		done <- err
	}()
	offered := make(chan outcome)
	go func() { offered <- b.send(msg(dhcpv4.MessageTypeDiscover, macB)) }()
	select {
	case out := <-offered:
		if out.action != actOffer {
			t.Errorf("%s (%v), want an offer", out.action, out.err)
		}
	case <-time.After(time.Minute):
		t.Error("the offer waits for the disk")
	}
	b.disk.mu.Unlock()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// TestLeaseReserved: a machine gets the address that is reserved for it, and one that has
// another address is sent to it when it renews. A reservation that cannot be had is no
// reason to refuse a machine.
func TestLeaseReserved(t *testing.T) {
	for name, r := range map[string]spec.Reservation{
		"MAC":       {MAC: macA.String()},
		"client ID": {ClientID: "01ff"},
		"name":      {Name: "printer"},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBed(t)
			who := []dhcpv4.Modifier{clientID("\x01\xff"), hostname("Printer")}
			before := b.lease(macA, who...)
			reserve := func(a netip.Addr) {
				r.Network, r.Addr = "pods", a
				if _, err := b.store.Write(t.Context(), func(*state.Snapshot) ([]state.Op, error) {
					return []state.Op{state.Put(state.Cluster, state.KindReservation, r.Key(), r)}, nil
				}); err != nil {
					t.Fatal(err)
				}
			}
			renew := func(a netip.Addr, want action) {
				t.Helper()
				if out := b.send(msg(dhcpv4.MessageTypeRequest, macA, append(who, ciaddr(a))...)); out.action != want {
					t.Errorf("renewal of %s: %s (%v), want %s", a, out.action, out.err, want)
				}
			}
			reserve(blocked)
			renew(before, actAck)
			reserve(ip("192.0.2.50"))
			renew(before, actNak)
			if got := b.lease(macA, who...); got != ip("192.0.2.50") {
				t.Errorf("got %s", got)
			}
			renew(ip("192.0.2.50"), actAck)
			if got := b.lease(macB); got == ip("192.0.2.50") {
				t.Errorf("another machine got %s", got)
			}
		})
	}
}
