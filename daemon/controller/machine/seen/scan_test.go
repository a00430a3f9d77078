package seen

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/paths/neighbor"
	"nodenet/spec"
	"nodenet/test/harness/bubble"
	"nodenet/test/harness/fake"
)

func (b *bed) scan(poll bool) api.Scan {
	b.t.Helper()
	s, err := b.w.Scan(b.t.Context(), subnet, poll)
	must(b.t, err)
	return s
}

func TestScan(t *testing.T) {
	for name, test := range map[string]struct {
		rate, most int
	}{
		"default budget": {neighbor.DefaultRate, 3},
		"large budget":   {200, 20},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				b := newBed(t)
				b.budget = neighbor.NewBudget(test.rate)
				b.start()
				b.plug(one, at(1))
				b.plug(two, at(254), at(255))
				started := spec.TimeOf(b.Now())
				b.scan(false)
				b.pass(5 * time.Second)
				if s := b.scan(false); s.Started != started || s.Done || s.Probed == 0 {
					t.Errorf("second request: %+v", s)
				}
				b.pass(95 * time.Second)
				want := api.Scan{Prefix: subnet, Node: "node1", Started: started, Total: 254, Probed: 254, Found: 2, Done: true}
				if got := b.scan(true); got != want {
					t.Errorf("got %+v, want %+v", got, want)
				}
				b.want("01: .1, 02: .254")
				if len(b.sent) != 253 || len(b.sockets) > 0 {
					t.Errorf("%d requests, %d sockets left", len(b.sent), len(b.sockets))
				}
				for i := test.most; i < len(b.sent); i++ {
					if b.sent[i].Sub(b.sent[i-test.most]) < time.Second {
						t.Fatalf("more than %d requests in a second", test.most)
					}
				}
			})
		})
	}
}

func TestScanKeepsBothAddressesOfAMachine(t *testing.T) {
	inBed(t, func(b *bed) {
		b.plug(one, at(20), at(200))
		b.scan(false)
		b.pass(time.Hour)
		b.kernelHas(one, at(200), 0)
		b.want("01: .20 .200")
	})
}

func TestScanOfAProxy(t *testing.T) {
	inBed(t, func(b *bed) {
		var all []netip.Addr
		for host := range byte(254) {
			all = append(all, at(host+1))
		}
		b.plug(one, all...)
		b.scan(false)
		b.pass(time.Minute)
		if s := b.scan(true); !s.Done || len(b.sighting(one).Addrs) != maxAddrs || len(b.sockets) > 0 {
			b.t.Errorf("%+v found %s", s, brief(b.all()))
		}
	})
}

func TestScanOnAnotherNode(t *testing.T) {
	inCluster(t, func(b *bed, peers *fakePeers) {
		other := b.another()
		other.plug(one, at(20))
		b.addPeers(peers, other, nodeAt("node2", 12, macOf(12)))
		b.locked(func() { b.detached = true })
		first := b.scan(false)
		b.locked(func() { b.detached = false })
		b.pass(2 * time.Second)
		if s := b.scan(false); s.Started != first.Started {
			b.t.Errorf("a second scan: %+v", s)
		}
		b.pass(time.Minute)
		if s := b.w.LastScan(b.t.Context(), subnet); s == nil || !s.Done || s.Found != 1 || len(b.sent) > 0 {
			b.t.Errorf("%+v, with %d packets of the first node", s, len(b.sent))
		}
		b.want("01: .20")
	})
}

func TestScanErrors(t *testing.T) {
	inBed(t, func(b *bed) {
		for prefix, want := range map[string]string{
			"2001:db8::/120": "only IPv4",
			"10.0.0.0/15":    "a /16 at most",
			"192.168.0.0/23": "on no LAN",
			"172.17.0.0/24":  "on no LAN",
		} {
			_, err := b.w.Scan(b.t.Context(), netip.MustParsePrefix(prefix), false)
			if fake.Code(err) != api.CodeInvalid || !strings.Contains(err.Error(), want) {
				b.t.Errorf("%s: %v, want %q", prefix, err, want)
			}
		}
		if _, err := b.w.Scan(b.t.Context(), subnet, true); fake.Code(err) != api.CodeNotFound {
			b.t.Errorf("poll: %v", err)
		}
		if len(b.sent)+len(b.sockets) > 0 {
			b.t.Errorf("%d packets, %d sockets", len(b.sent), len(b.sockets))
		}
		for i := range byte(maxRunning + 1) {
			_, err := b.w.Scan(b.t.Context(), netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, i, 0}), 24), false)
			if (fake.Code(err) == api.CodeExhausted) != (i == maxRunning) {
				b.t.Errorf("scan %d: %v", i, err)
			}
		}
	})
}
