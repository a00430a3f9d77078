package dhcp

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"nodenet/internal/state"
	"nodenet/spec"
)

// wire is a link on which a test says who answers for an address.
type wire struct {
	self     state.NodeID
	machines sync.Map // netip.Addr → net.HardwareAddr
	asked    func(netip.Addr)
}

func (w *wire) InUse(_ context.Context, _ string, a netip.Addr) (string, error) {
	if w.asked != nil {
		w.asked(a)
	}
	if mac, ok := w.machines.Load(a); ok {
		return mac.(net.HardwareAddr).String(), nil
	}
	return "", nil
}

func (w *wire) Reaches(v *state.LeaseValue) bool { return v.Server == w.self }

func (w *wire) Answers(ctx context.Context, v *state.LeaseValue) (bool, error) {
	mac, err := w.InUse(ctx, v.Network, v.Addr)
	return mac != "", err
}

// wiredBed is a bed whose machines answer.
type wiredBed struct {
	*bed
	*wire
}

func wired(b *bed) wiredBed {
	w := &wire{self: b.store.Self()}
	b.leases.Link = w
	return wiredBed{b, w}
}

// boot starts a machine, and lets it run for a while.
func (b wiredBed) boot(mac net.HardwareAddr, mods ...dhcpv4.Modifier) netip.Addr {
	b.t.Helper()
	a := b.lease(mac, mods...)
	b.machines.Store(a, mac)
	b.clock.add(startTime)
	return a
}

func (b wiredBed) renew(mac net.HardwareAddr, a netip.Addr, want action, mods ...dhcpv4.Modifier) {
	b.t.Helper()
	if out := b.send(msg(dhcpv4.MessageTypeRequest, mac, append(mods, ciaddr(a))...)); out.action != want {
		b.t.Errorf("renewal of %s by %s: %s (%v), want %s", a, mac, out.action, out.err, want)
	}
}

func (b wiredBed) release(mac net.HardwareAddr, a netip.Addr, mods ...dhcpv4.Modifier) {
	b.send(msg(dhcpv4.MessageTypeRelease, mac, append(mods, ciaddr(a), serverID(gateway))...))
	b.machines.Delete(a)
}

// leads checks the addresses that a name leads to, once Resolve has nothing left to do.
func (b wiredBed) leads(name string, want ...netip.Addr) {
	b.t.Helper()
	for range 4 {
		if err := b.leases.Resolve(context.Background()); err != nil {
			b.t.Fatal(err)
		}
	}
	var got []netip.Addr
	for _, v := range state.All[state.LeaseValue](b.store.Snapshot()) {
		if v.Bound() && v.Hostname == name {
			got = append(got, v.Addr)
		}
	}
	if len(got) != len(want) || len(got) > 0 && got[0] != want[0] {
		b.t.Errorf("%s leads to %v, want %v", name, got, want)
	}
}

func (b wiredBed) reserve(r spec.Reservation) {
	b.t.Helper()
	r.Network = "pods"
	if _, err := b.store.Write(context.Background(), func(*state.Snapshot) ([]state.Op, error) {
		return []state.Op{state.Put(state.Cluster, state.KindReservation, r.Key(), r)}, nil
	}); err != nil {
		b.t.Fatal(err)
	}
}

var disk = []dhcpv4.Modifier{clientID("\xffmachine-id"), hostname("web")}

func TestCloneKeepsToItself(t *testing.T) {
	b := wired(newBed(t))
	var reports []string
	b.leases.Report = func(text string) { reports = append(reports, text) }
	original := b.boot(macA, disk...)
	b.renew(macB, original, actNak, disk...) // from the copied lease file
	clone := b.boot(macB, append(disk, requested(original))...)
	if clone == original {
		t.Fatalf("both have %s", clone)
	}
	b.renew(macA, original, actAck, disk...)
	b.renew(macB, clone, actAck, disk...)
	b.leads("web", original)
	b.leads("web-at-192-0-2-11", clone)
	if notes := b.leases.notes("pods"); len(reports) != 1 || !strings.Contains(notes, "web-at-192-0-2-11") {
		t.Errorf("reports %q, status %q", reports, notes)
	}

	// The original reboots.
	b.release(macA, original, disk...)
	b.renew(macB, clone, actAck, disk...)
	b.leads("web")
	if got := b.boot(macA, disk...); got != original {
		t.Errorf("%s after the reboot, want %s", got, original)
	}
	b.renew(macB, clone, actAck, disk...)
	b.leads("web", original)

	// It is removed. Another clone asks for its address.
	b.release(macA, original, disk...)
	b.clock.add(rebootTime)
	b.leads("web", clone)
	if got := b.send(msg(dhcpv4.MessageTypeRequest, relayMAC, requested(original))); got.action != actNak {
		t.Errorf("a third machine that claims %s: %s", original, got.action)
	}
}

// TestNewCardTakesTheName: a machine is made anew while the lease of the old one lasts. Should that one merely have
// been off, it has its address and its name again.
func TestNewCardTakesTheName(t *testing.T) {
	b := wired(newBed(t))
	old := b.boot(macA, disk...)
	b.machines.Delete(old)
	rebuilt := b.boot(macB, disk...)
	b.leads("web", rebuilt)
	if got := b.boot(macA, disk...); got != old {
		t.Errorf("the old machine has %s, want %s", got, old)
	}
	b.leads("web", old)
	b.renew(macB, rebuilt, actAck, disk...)
	b.leads("web", old)
}

func TestOneCardManyIdentifiers(t *testing.T) {
	b := wired(newBed(t))
	first := b.lease(macA) // the firmware
	for _, id := range []string{"\x01" + string(macA), "\xffinstaller", "\xffsystem"} {
		if got := b.lease(macA, clientID(id)); got != first {
			t.Errorf("identifier %q: %s, want %s", id, got, first)
		}
		b.clock.add(startTime)
	}
	// With ipvlan, others have the MAC of a machine that runs, or has only just got its lease.
	b.machines.Store(first, macA)
	second := b.lease(macA, clientID("\xffsecond"))
	one, two := b.lease(macB, clientID("\xffone")), b.lease(macB, clientID("\xfftwo"))
	if second == first || one == two {
		t.Errorf("%s and %s on one card, %s and %s on another", first, second, one, two)
	}
	b.renew(macA, first, actAck, clientID("\xffsystem"))
}

func TestReservationAndClones(t *testing.T) {
	b, fixed := wired(newBed(t)), ip("192.0.2.50")
	b.reserve(spec.Reservation{Addr: fixed, Name: "web"})
	original, clone := b.boot(macA, disk...), b.boot(macB, disk...)
	if original != fixed || clone == fixed {
		t.Fatalf("the original has %s, the clone %s", original, clone)
	}
	b.release(macA, fixed, disk...)
	b.renew(macB, clone, actAck, disk...)
	if got := b.boot(macA, disk...); got != fixed {
		t.Errorf("%s after a reboot", got)
	}
	b.machines.Delete(fixed)
	if got := b.boot(relayMAC, disk...); got != fixed {
		t.Errorf("the replacement has %s", got)
	}
}

// TestSameMACOnTwoNodes: on a routed network it is a clone if the first still answers, or else the machine has moved.
func TestSameMACOnTwoNodes(t *testing.T) {
	for name, moved := range map[string]bool{"cloned": false, "moved": true} {
		t.Run(name, func(t *testing.T) {
			c := newClock()
			one, two := wired(newBedFor(t, nodeOne, c)), wired(newBedFor(t, nodeTwo, c))
			one.scope.Subnets, two.scope.Subnets = []Subnet{pods}, []Subnet{{Prefix: blockTwo, Router: gateway}}
			two.leases.allocate = func(*state.Snapshot, string, Client, func(netip.Addr) bool) (Allocation, error) {
				return Allocation{Addr: ip("198.51.100.10")}, nil
			}
			first := one.boot(macA, disk...)
			one.pass(two.bed)
			two.release(macA, first, disk...)
			second := two.boot(macA, disk...)
			want := first
			if moved {
				one.machines.Delete(first)
				want = second
			}
			two.pass(one.bed)
			_ = one.leases.Resolve(t.Context())
			one.pass(two.bed)
			two.leads("web", want)
			if v := two.record(first); v == nil || v.Bound() == moved {
				t.Errorf("the first lease: %+v", v)
			}
		})
	}
}

// TestNameGivenTwice: two nodes that were cut off from each other gave one name away.
func TestNameGivenTwice(t *testing.T) {
	c := newClock()
	one, two := wired(newBedFor(t, nodeOne, c)), wired(newBedFor(t, nodeTwo, c))
	first := one.boot(macA, disk...)
	two.cni.Store(first, true)
	two.boot(macB, disk...)
	one.pass(two.bed)
	two.leads("web", first)
}

func TestAddressInUse(t *testing.T) {
	b, printer := wired(newBed(t)), ip("192.0.2.10")
	b.machines.Store(printer, macB)
	a := b.lease(macA)
	if v := b.record(printer); a == printer || v == nil || !v.Declined || v.MAC != macB.String() {
		t.Errorf("leased %s, and the record of %s is %+v", a, printer, v)
	}
	b.asked = func(a netip.Addr) { t.Errorf("%s was probed", a) }
	b.renew(macA, a, actAck)
	b.lease(macA)
	b.lease(relayMAC, giaddr("192.0.2.3"))
	b.renew(macB, printer, actAck) // its lease was lost
}

func TestProbeHoldsUpNobody(t *testing.T) {
	b := wired(newBed(t))
	begun, answer := make(chan struct{}), make(chan struct{})
	b.asked = func(a netip.Addr) {
		if a == ip("192.0.2.10") {
			close(begun)
			<-answer
		}
	}
	var wg sync.WaitGroup
	wg.Go(func() { b.send(msg(dhcpv4.MessageTypeDiscover, macA)) })
	<-begun
	if got := b.lease(macB); got != ip("192.0.2.11") {
		t.Errorf("got %s", got)
	}
	close(answer)
	wg.Wait()
}

func TestUnknownClientKeepsItsAddress(t *testing.T) {
	b := wired(newBed(t))
	b.renew(macA, ip("192.0.2.50"), actAck, hostname("web"))
	b.leads("web", ip("192.0.2.50"))
	reboot := func(mac net.HardwareAddr, a string, want action) {
		t.Helper()
		if out := b.send(msg(dhcpv4.MessageTypeRequest, mac, requested(ip(a)))); out.action != want {
			t.Errorf("%s starts with %s: %s (%v), want %s", mac, a, out.action, out.err, want)
		}
	}
	b.machines.Store(ip("192.0.2.60"), relayMAC)
	reboot(macB, "192.0.2.60", actNak)
	reboot(macB, blocked.String(), actNak)
	reboot(macB, "192.0.2.61", actAck)
	reboot(macB, "192.0.2.62", actNak) // a disk of an earlier day
}

func TestRecover(t *testing.T) {
	b := wired(newBed(t))
	stale, former := b.boot(macA, disk...), b.boot(macB, hostname("db"))
	b.clock.add(24 * time.Hour)
	had := []Binding{{macA, stale}, {macB, ip("192.0.2.70")}, {relayMAC, blocked}}
	if err := b.leases.Recover(t.Context(), "pods", had[:1], time.Hour, false); err != nil ||
		live(b.record(stale), b.clock.Now()) {
		t.Errorf("a plain restart prolonged a lease (%v)", err)
	}
	if err := b.leases.Recover(t.Context(), "pods", had, time.Hour, true); err != nil {
		t.Fatal(err)
	}
	if n := b.leases.Count("pods"); n != 2 || b.record(former) != nil {
		t.Errorf("%d leases; the one of the snapshot: %+v", n, b.record(former))
	}
	b.leads("web", stale)
	b.leads("db", ip("192.0.2.70"))
	b.renew(macB, ip("192.0.2.70"), actAck, clientID("\xffdb"))
}

// A daemon may end before it has saved a peer's reservation that its kernel already has.
func TestRecoverSkipsReservation(t *testing.T) {
	b, addr := wired(newBed(t)), ip("192.0.2.70")
	b.reserve(spec.Reservation{Addr: addr, MAC: macA.String()})
	if err := b.leases.Recover(t.Context(), "pods", []Binding{{macA, addr}}, time.Hour, false); err != nil {
		t.Fatal(err)
	}
	if l := b.record(addr); l != nil {
		t.Errorf("a machine that never sent a request has the lease %+v", l)
	}
}
