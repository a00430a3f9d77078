package leases

import (
	"context"
	"fmt"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"nodenet/dhcp/dhcp6"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/bubble"
	"nodenet/test/harness/fake"
)

// TestIPv6OfALease: the address is the machine's from Bind until it expires, or the range is another one.
func TestIPv6OfALease(t *testing.T) {
	env := fake.New(t)
	nw := spec.Network{Name: "vms", Prefix: netip.MustParsePrefix("192.0.2.0/24"), Overlay: spec.OverlayNone,
		Prefix6: netip.MustParsePrefix("2001:db8::/64"), DHCP: true}
	nw.Complete()
	declare := func() { env.Put(state.Put(state.Owner, state.KindNetwork, nw.Name, nw)) }
	scopes := func() []dhcp6.Scope {
		return Scopes6(env.View(), "cluster.local", netip.Addr{}, func(string) int { return 1500 })
	}
	declare()
	mac := dhcp6.MAC{2, 0, 0, 0, 0, 0xa}
	l := env.Store.Snapshot().NewLease("vms", netip.MustParseAddr("192.0.2.7"))
	l.MAC = mac.String()
	env.Put(state.Put(state.Lease, state.KindLease, l.Key(), l))
	if got := scopes(); len(got) > 0 {
		t.Fatalf("without `ipv6`: %+v", got)
	}
	nw.DHCPv6 = true
	declare()
	m := scopes()[0].Machines[mac]

	now := env.Now()
	p := Pool{Env: env.Env, Admitted: func(context.Context, uint64) error { return nil }}
	p.Now = func() time.Time { return now }
	want := func(what string, err error, addrs string) {
		t.Helper()
		if got := fmt.Sprint(env.View().WorkloadAt(l.Addr).Addrs); err != nil || got != addrs {
			t.Errorf("%s: %s, %v, want %s", what, got, err, addrs)
		}
	}
	const one, both = "[192.0.2.7]", "[192.0.2.7 2001:db8::7]"
	bind := func() error { return p.Bind(t.Context(), "vms", mac, m, now.Add(time.Hour)) }
	want("before it asks", nil, one)
	if p.Bind(t.Context(), "vms", dhcp6.MAC{2}, m, now) == nil {
		t.Error("another MAC got the address")
	}
	want("bound", bind(), both)
	want("not expired", p.Expire(t.Context()), both)
	now = now.Add(2 * time.Hour)
	want("expired", p.Expire(t.Context()), one)
	want("bound again", bind(), both)
	want("released", p.Unbind(t.Context(), "vms", mac, m), one)
	want("bound again", bind(), both)
	nw.Prefix6 = netip.MustParsePrefix("2001:db8:1::/64")
	declare()
	want("another range", nil, one)
}

func TestMachine(t *testing.T) {
	p, a := netip.MustParsePrefix, netip.MustParseAddr
	for _, tt := range []struct {
		name, lease string
		change      func(*state.NetworkView)
		want        string
	}{
		{"routed", "10.1.2.7", func(*state.NetworkView) {}, "fd00::207 fd00::200/120 fd00::201"},
		{"another node's block", "10.1.3.7", func(*state.NetworkView) {}, ""},
		{"moved here", "10.1.3.7", func(n *state.NetworkView) { n.Overlay = spec.OverlayEthernet },
			"fd00::307 fd00::/64 fd00::1"},
		{"behind a relay", "10.9.0.7", func(*state.NetworkView) {}, ""},
		{"own name servers", "10.1.2.7", func(n *state.NetworkView) { n.DNS = []netip.Addr{a("10.1.0.53")} },
			"fd00::207 fd00::200/120 invalid IP"},
		{"a former range", "10.1.4.7", func(n *state.NetworkView) {
			n.Former = []spec.Subnet{{Prefix: p("10.1.4.0/24")}, {Prefix: p("fd01::400/120"), Gateway: a("fd01::401")}}
		}, "fd01::407 fd01::400/120 fd01::401"},
		{"a former range without IPv6", "10.7.4.7", func(n *state.NetworkView) {
			n.Former = []spec.Subnet{{Prefix: p("10.7.4.0/24")}}
		}, ""},
	} {
		nw := state.NetworkView{Network: spec.Network{Prefix: p("10.1.0.0/16"), Prefix6: p("fd00::/64")},
			Own: []netip.Prefix{p("10.1.2.0/24")}}
		tt.change(&nw)
		got := ""
		if m := machine(&nw, a(tt.lease), netip.Addr{}); m != (dhcp6.Machine{}) {
			got = fmt.Sprint(m.Addr, m.OnLink, m.DNS)
		}
		if got != tt.want {
			t.Errorf("%s: %q, want %q", tt.name, got, tt.want)
		}
	}
}

// While one address is being bound, the next ones wait for each other, to share a commit.
func TestBusyServerGathersIPv6(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		env := fake.New(t)
		admitted := make(chan struct{})
		p := Pool{Env: env.Env, Admitted: func(context.Context, uint64) error { <-admitted; return nil }}
		bound := func() (n int) {
			for _, l := range state.All[state.LeaseValue](env.Store.Snapshot()) {
				if l.Addr6.IsValid() {
					n++
				}
			}
			return n
		}
		var clients sync.WaitGroup
		for i := range byte(3) {
			mac := dhcp6.MAC{2, 0, 0, 0, 0, i}
			l := env.Store.Snapshot().NewLease("vms", netip.AddrFrom4([4]byte{192, 0, 2, 10 + i}))
			l.MAC = mac.String()
			env.Put(state.Put(state.Lease, state.KindLease, l.Key(), l))
			m := dhcp6.Machine{Lease: l.Addr, Addr: netip.MustParseAddr(fmt.Sprint("2001:db8::1", i))}
			clients.Go(func() {
				if err := p.Bind(t.Context(), "vms", mac, m, time.Now().Add(time.Hour)); err != nil {
					t.Error(err)
				}
			})
			synctest.Wait()
		}
		if n := bound(); n != 1 {
			t.Errorf("%d addresses were written at once, want only the first", n)
		}
		close(admitted)
		clients.Wait()
		if n := bound(); n != 3 {
			t.Errorf("%d addresses are bound, want 3", n)
		}
	})
}
