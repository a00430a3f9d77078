package flowcache

import (
	"encoding/binary"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"nodenet/test/harness/needs"
)

func inBothTransports(t *testing.T, name string, test func(t *testing.T, isUDP bool)) {
	t.Run(name+" TCP", func(t *testing.T) { test(t, false) })
	t.Run(name+" UDP", func(t *testing.T) { test(t, true) })
}

// TestSameAsTheSlowPath: cached frames leave byte for byte as without the cache, and no others are taken for them.
func TestSameAsTheSlowPath(t *testing.T) {
	for name, c := range map[string][4]string{
		"service":                {"far", "10.0.0.10:4000", "10.0.1.15:80", "10.96.0.30:80"},
		"service with port":      {"far", "10.0.0.10:4000", "10.0.1.15:80", "10.96.0.30:8080"},
		"service IPv6":           {"far", "[fd00::a]:4000", "[fd01::f]:80", "[fd96::30]:80"},
		"service IPv6 with port": {"far", "[fd00::a]:4000", "[fd01::f]:80", "[fd96::30]:8080"},
		"routed":                 {"far", "10.0.0.10:4000", "10.0.1.15:80"},
		"routed IPv6":            {"far", "[fd00::a]:4000", "[fd01::f]:80"},
		"switched":               {"b", "10.0.0.10:4000", "10.0.0.11:80"},
		"switched IPv6":          {"b", "[fd00::a]:4000", "[fd00::b]:80"},
	} {
		inBothTransports(t, name, func(t *testing.T, isUDP bool) {
			h := newHost(t)
			there, back := connection(c[0], c[1], c[2])
			there.udp = isUDP
			back.udp = isUDP
			if c[3] != "" {
				there = h.toService(there, back, c[3])
			}
			h.talk(there, back)
			large := there
			large.size, large.split = 3*there.size, there.size
			want := map[segment]string{back: h.send(back), large: h.send(large)}
			for _, s := range []segment{there, back} {
				for _, s.class = range []byte{0, 1, 2, congestion} {
					s.summed = true
					want[s] = h.send(s)
				}
			}
			if isUDP {
				short := there
				short.size = uint16(len(filler))
				want[short] = h.send(short)
				short.unsummed = there.src.Addr().Is4()
				want[short] = h.send(short)
			}
			for s := there; s.id < 0x2700; s.id++ { // some of these checksums carry
				if s.id == 0 || s.id > 0x2400 {
					want[s] = h.send(s)
				}
			}
			h.cache(time.Hour)
			h.talk(there, back)
			h.block()
			for s, want := range want {
				if got := h.send(s); got != want || got == "" {
					t.Fatalf("%+v leaves as\n%s, want\n%s", s, got, want)
				}
			}
			for what, change := range map[string]func(*segment){
				"from another port of the bridge": func(s *segment) { s.tap = "c" },
				"that ends it, from another port": func(s *segment) { s.tap, s.flags = "c", rst },
				"from another MAC":                func(s *segment) { s.srcMAC++ },
				"to another MAC":                  func(s *segment) { s.dstMAC++ },
				"from another address":            func(s *segment) { s.src = netip.AddrPortFrom(s.src.Addr().Next(), 4000) },
				"to another port":                 func(s *segment) { s.dst = netip.AddrPortFrom(s.dst.Addr(), 81) },
				"that is larger":                  func(s *segment) { s.size++ },
				"with larger segments":            func(s *segment) { s.size, s.split = 303, 101 },
				"at the end of its TTL":           func(s *segment) { s.ttl = 1 },
				"with another DSCP":               func(s *segment) { s.class = 0x20 },
				"with a VLAN tag":                 func(s *segment) { s.tagged = true },
				"with a fragment":                 func(s *segment) { s.piece = true },
			} {
				s := there
				change(&s)
				s.seq = h.advanced(large).seq + uint32(large.size) - uint32(s.size) // a repeat on the slow path would end the entry
				if h.send(s) != "" {
					t.Errorf("the cache took a frame %s", what)
				}
				if h.send(there) != want[there] {
					t.Fatalf("a frame %s changed the entry", what)
				}
			}
		})
	}
}

func TestEntriesEnd(t *testing.T) {
	for _, flags := range []byte{syn, syn | ack, fin | ack, rst, rst | ack} {
		t.Run(fmt.Sprintf("flags %#x", flags), func(t *testing.T) {
			h := newHost(t)
			h.cache(time.Hour)
			there, back := routed()
			h.talk(there, back)
			h.block()
			end := there
			end.flags = flags
			if h.send(there) == "" || h.send(end) != "" || h.send(there)+h.send(back) != "" {
				t.Error("want an entry before, and the slow path from then on")
			}
		})
	}
}

// TestClosedWindow: conntrack must see that a window closes, and that it opens again.
func TestClosedWindow(t *testing.T) {
	h := newHost(t)
	h.cache(time.Hour)
	there, back := routed()
	h.talk(there, back)
	h.block()
	closed := there
	closed.closed = true
	if h.send(there) == "" || h.send(closed) != "" || h.send(there) != "" {
		t.Error("want an entry before, and the slow path from then on")
	}
}

// TestBriefConnections: their packets are not learned, so they cost the daemon nothing.
func TestBriefConnections(t *testing.T) {
	h := newHost(t)
	c := New(Options{Logger: slog.New(slog.DiscardHandler)})
	c.tuning.lifetime = time.Hour
	h.attachAll(c)
	there, back := routed()
	for range busyPackets {
		h.send(h.advanced(there))
		h.send(h.advanced(back))
	}
	if got := h.tally(c); got[fast] != 0 || got[brief] < 2*busyPackets || len(h.records()) > 0 {
		t.Fatalf("outcomes %v, %d entries", got, len(h.records()))
	}
	h.eventually("a busy connection is cached", func() bool {
		h.talk(there, back)
		return h.tally(c)[fast] > 0
	})
}

func (h *host) tally(c *Cache) tally {
	h.Helper()
	t, err := c.kernel.Load().tally()
	h.must(err)
	return t
}

// TestServicesAreCounted: the daemon learns of the traffic that nftables has missed.
func TestServicesAreCounted(t *testing.T) {
	for _, addrs := range [][3]string{
		{"10.0.0.10:4000", "10.0.1.15:80", "10.96.0.30:8080"},
		{"[fd00::a]:4000", "[fd01::f]:80", "[fd96::30]:8080"},
	} {
		inBothTransports(t, addrs[2], func(t *testing.T, isUDP bool) {
			h := newHost(t)
			there, back := connection("far", addrs[0], addrs[1])
			there.udp = isUDP
			back.udp = isUDP
			there = h.toService(there, back, addrs[2])
			k := h.cache(time.Hour).kernel.Load()
			h.talk(there, back)

			_, err := k.takeUsage(false)
			h.must(err)
			h.send(there)
			h.send(back)
			service := Service{unix.IPPROTO_TCP, there.dst}
			if isUDP {
				service.Protocol = unix.IPPROTO_UDP
			}
			const headers = virtioLen + ethernetLen
			want := map[Service]Usage{service: {2, 2 * uint64(len(there.bytes())-headers)}}
			for _, want := range []map[Service]Usage{want, nil} {
				if got, err := k.takeUsage(true); !maps.Equal(got, want) || err != nil {
					t.Errorf("counted %v, %v; want %v", got, err, want)
				}
			}
		})
	}
}

// TestSummedByNIC: a packet's sum (CHECKSUM_COMPLETE) stays right, also where IPv6 is translated.
func TestSummedByNIC(t *testing.T) {
	const checksumComplete = 1 << 2 // BPF_F_TEST_SKB_CHECKSUM_COMPLETE: the kernel verifies the sum afterwards
	needs.Linux(t, 6, 11)
	for _, addrs := range [][3]string{
		{"10.0.0.10:4000", "10.0.1.15:80", "10.96.0.30:8080"},
		{"[fd00::a]:4000", "[fd01::f]:80", "[fd96::30]:8080"},
	} {
		t.Run(addrs[2], func(t *testing.T) {
			h := newHost(t)
			there, back := connection("far", addrs[0], addrs[1])
			there = h.toService(there, back, addrs[2])
			c := h.cache(time.Hour)
			h.talk(there, back)
			far, err := net.InterfaceByName("far")
			h.must(err)
			context := make([]byte, skbIfindex.Offset+4)
			binary.NativeEndian.PutUint32(context[skbIfindex.Offset:], uint32(far.Index))
			back.summed = true
			verdict, err := c.kernel.Load().objects.Programs[forwardProgram].Run(
				&ebpf.RunOptions{Data: back.bytes()[virtioLen:], Context: context, Flags: checksumComplete})
			const redirected = 7 // TCX_REDIRECT
			if verdict != redirected || err != nil {
				t.Errorf("verdict %d, %v", verdict, err)
			}
		})
	}
}

// TestBurstAfterAPause: conntrack has the whole window again, so it follows a sender that fills it at once.
func TestBurstAfterAPause(t *testing.T) {
	h := newHost(t)
	k := h.cache(time.Hour).kernel.Load().keeper
	there, back := routed()
	h.talk(there, back)
	h.send(h.advanced(there)) // acknowledges all
	k.locked(k.sweep)
	k.locked(k.sweep)
	if n := len(h.records()); n > 0 {
		t.Fatalf("%d entries of an idle connection", n)
	}

	h.sent[true] += 1 << 20
	h.talk(there, back)
	h.block()
	if h.send(there) == "" {
		t.Error("the connection is not cached again")
	}
}

func TestForget(t *testing.T) {
	h := newHost(t)
	c := h.cache(time.Hour)
	there, back := routed()
	h.talk(there, back)
	h.block()
	if c.Forget(); h.send(there)+h.send(back) != "" {
		t.Error("an entry is left")
	}
}

// TestEntriesExpire: traffic does not keep an entry alive.
func TestEntriesExpire(t *testing.T) {
	h := newHost(t)
	h.cache(lifetime)
	there, back := routed()
	h.talk(there, back)
	h.block()
	h.eventually("the new rules hold", func() bool { return h.send(there)+h.send(back) == "" })
}

// TestDatagramsThatRulesNeed: with such a rule, only TCP is cached.
func TestDatagramsThatRulesNeed(t *testing.T) {
	inBothTransports(t, "beside the rule", func(t *testing.T, isUDP bool) {
		h := newHost(t)
		devices := allLinks
		devices.EachUDP = true
		h.must(h.cache(time.Hour).kernel.Load().setRules(devices))
		there, back := routed()
		there.udp = isUDP
		back.udp = isUDP
		h.talk(there, back)
		h.block()
		if cached := h.send(there) != ""; cached == isUDP {
			t.Errorf("cached: %t", cached)
		}
	})
}

func TestNotLearned(t *testing.T) {
	for _, rule := range []string{
		"meta mark set 1", fmt.Sprintf("meta priority set %#x", Veto), "ip dscp set cs1", "ip ttl set 9",
		"tcp dport 80 tcp dport set 81", "tcp dport 80 ip saddr set 10.0.1.1", "tcp window set 9",
	} {
		t.Run(rule, func(t *testing.T) {
			h := newHost(t)
			h.cache(time.Hour)
			h.rule("inet", "filter hook forward", rule)
			there, back := routed()
			h.talk(there, back)
			h.block()
			if got := h.send(there) + h.send(back); got != "" {
				t.Errorf("the cache sent\n%s", got)
			}
		})
	}
}

// TestFlooded: a frame that the bridge sends to all ports makes no entry that leads to the wrong one.
func TestFlooded(t *testing.T) {
	h := newHost(t)
	h.sh("bridge link set dev b learning off")
	h.cache(time.Hour)
	there, back := connection("b", "10.0.0.10:4000", "10.0.0.11:80")
	h.talk(there, back)
	h.block()
	if got := h.send(there); got != "" && got[0] != 'b' {
		t.Errorf("the cache sent\n%s", got)
	}
}
