package flowcache

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"os/exec"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"nodenet/test/harness/needs"
)

// host is a network namespace with tap devices. A frame that is written to one has passed the host when the
// write returns.
//
//	a, b, c ─ bridge br ─ routing ─ far
type host struct {
	*testing.T
	taps    map[string]int
	sent    map[bool]uint32 // bytes of talk, by whether they came from tap a
	running *Cache
}

func newHost(t *testing.T) *host {
	needs.Root(t, "makes a network namespace")
	runtime.LockOSThread() // never unlocked: the namespace ends with the thread
	h := &host{T: t, taps: map[string]int{}, sent: map[bool]uint32{}}
	h.must(unix.Unshare(unix.CLONE_NEWNET))
	for _, name := range []string{"a", "b", "c", "far"} {
		fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
		h.must(err)
		t.Cleanup(func() { unix.Close(fd) })
		req, err := unix.NewIfreq(name)
		h.must(err)
		req.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI | unix.IFF_VNET_HDR)
		h.must(unix.IoctlIfreq(fd, unix.TUNSETIFF, req))
		h.taps[name] = fd
	}
	h.sh(`sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1
		sysctl -qw net.netfilter.nf_conntrack_tcp_be_liberal=1; ip link set lo up
		ip link add name br address 02:00:00:00:00:01 type bridge
		for port in a b c; do ip link set dev $port master br up; done
		ip link set dev br up; ip link set far address 02:00:00:00:00:01 up
		ip addr add 10.0.0.1/24 dev br; ip addr add fd00::1/64 dev br nodad
		ip addr add 10.0.1.1/24 dev far; ip addr add fd01::1/64 dev far nodad
		for to in 10.0.0.10 fd00::a; do ip neigh add $to lladdr 02:00:00:00:00:0a dev br; done
		for to in 10.0.1.15 fd01::f; do ip neigh add $to lladdr 02:00:00:00:00:0f dev far; done`)
	return h
}

func (h *host) must(err error) {
	if h.Helper(); err != nil {
		h.Fatal(err)
	}
}

func (h *host) sh(script string) {
	h.Helper()
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		h.Fatalf("%v: %s", err, out)
	}
}

// rule adds a chain with one rule.
func (h *host) rule(family, chain, rule string) {
	h.Helper()
	h.sh(fmt.Sprintf("nft 'table %s t { chain c%d { type %s priority 0; %s; }; }'", family, len(chain+rule), chain, rule))
}

// cache attaches the programs to all taps.
func (h *host) cache(lifetime time.Duration) *Cache {
	return h.attach(New(Options{Logger: slog.New(slog.DiscardHandler)}), lifetime)
}

// attach makes a cache learn from the first packet on, and attaches it to all taps.
func (h *host) attach(c *Cache, lifetime time.Duration) *Cache {
	c.tuning.lifetime = lifetime
	c.tuning.busyPackets = 0
	return h.attachAll(c)
}

var allLinks = Devices{Bridges: []string{"br"}, Tunnels: []string{"far", "vx"}}

func (h *host) attachAll(c *Cache) *Cache {
	h.Cleanup(c.close)
	want := map[int]string{}
	for name := range h.taps {
		i, err := net.InterfaceByName(name)
		h.must(err)
		want[i.Index] = name
	}
	needs.Linux(h, 6, 6)
	h.must(c.keep(allLinks, want))
	h.running = c
	return c
}

// block ends the slow path: frames that arrive from now on come from the cache.
func (h *host) block() {
	h.rule("bridge", "filter hook prerouting", "drop")
	h.rule("inet", "filter hook prerouting", "drop")
}

// segment is a frame with TCP or UDP, and the tap by which it arrives.
type segment struct {
	tap             string
	srcMAC, dstMAC  byte // the last one
	src, dst        netip.AddrPort
	ttl, flags      byte
	id, size, split uint16 // split: the kernel makes segments of this size
	tagged, piece   bool
	summed, closed  bool // it has its TCP checksum already; its window is zero
	class           byte // DSCP and ECN
	seq, acked      uint32
	udp, unsummed   bool // the latter has no checksum
}

const filler = "~~~~~~~~" // tells these frames from the kernel's own

func (s segment) bytes() []byte {
	be, le := binary.BigEndian, binary.NativeEndian
	tcp := be.AppendUint16(be.AppendUint16(nil, s.src.Port()), s.dst.Port())
	of := kinds[0].transport
	if s.udp {
		of = udp
		tcp = append(be.AppendUint16(tcp, 8+s.size), 0, 0)
	} else {
		tcp = append(be.AppendUint32(be.AppendUint32(tcp, s.seq), s.acked), 5<<4, s.flags, 1, 0, 0, 0, 0, 0)
	}
	tcp = append(tcp, bytes.Repeat([]byte(filler[:1]), int(s.size))...)
	addrs := append(s.src.Addr().AsSlice(), s.dst.Addr().AsSlice()...)
	if s.closed {
		tcp[tcpWindow] = 0
	}
	// Without offload, the field has the complement of the whole sum. With it, it has the sum of the pseudo header.
	pseudo := slices.Concat(addrs, []byte{0, of.number}, be.AppendUint16(nil, uint16(len(tcp))))
	switch {
	case s.unsummed:
	case s.summed:
		be.PutUint16(tcp[of.checksum:], ^sum(slices.Concat(pseudo, tcp)))
	default:
		be.PutUint16(tcp[of.checksum:], sum(pseudo))
	}
	ip := append([]byte{0x86, 0xdd, 0x60 | s.class>>4, s.class << 4, 0, 0, 0, 0, of.number, s.ttl}, addrs...)
	be.PutUint16(ip[6:], uint16(len(tcp)))
	gso := byte(unix.VIRTIO_NET_HDR_GSO_TCPV6)
	if s.piece {
		ip[8] = unix.IPPROTO_FRAGMENT
	}
	if s.src.Addr().Is4() {
		ip = append([]byte{8, 0, 0x45, s.class, 0, 0, 0, 0, 0x40, 0, s.ttl, of.number, 0, 0}, addrs...)
		if gso = unix.VIRTIO_NET_HDR_GSO_TCPV4; s.piece {
			ip[8] = 0x20
		}
		be.PutUint16(ip[4:], uint16(20+len(tcp)))
		be.PutUint16(ip[6:], s.id)
		be.PutUint16(ip[12:], ^sum(ip[2:]))
	}
	frame := []byte{2, 0, 0, 0, 0, s.dstMAC, 2, 0, 0, 0, 0, s.srcMAC}
	if s.tagged {
		frame = append(frame, 0x81, 0, 0, 7)
	}
	virtio := []byte{unix.VIRTIO_NET_HDR_F_NEEDS_CSUM, 0, 0, 0} // struct virtio_net_hdr
	if s.split != 0 {
		virtio[1] = gso
	}
	if s.split != 0 && s.udp {
		virtio[1] = unix.VIRTIO_NET_HDR_GSO_UDP_L4
	}
	virtio = le.AppendUint16(le.AppendUint16(le.AppendUint16(virtio, s.split), uint16(len(frame)+len(ip))), uint16(of.checksum))
	if s.summed || s.unsummed {
		clear(virtio)
	}
	return slices.Concat(virtio, frame, ip, tcp)
}

// sum adds words in ones' complement.
func sum(b []byte) uint16 {
	total := 0
	for i, octet := range b {
		total += int(octet) << (8 - 8*(i%2))
	}
	return uint16((total-1)%0xffff + 1)
}

// send returns the frames that leave the host for a segment, as text.
func (h *host) send(s segment) string {
	h.Helper()
	return h.write(s.tap, s.bytes())
}

// write is send for any frame with its struct virtio_net_hdr.
func (h *host) write(tap string, frame []byte) (out string) {
	h.Helper()
	_, err := unix.Write(h.taps[tap], frame)
	h.must(err)
	b := make([]byte, 2048)
	for _, name := range []string{"a", "b", "c", "far"} {
		for n, err := unix.Read(h.taps[name], b); err == nil; n, err = unix.Read(h.taps[name], b) {
			if bytes.HasSuffix(b[:n], []byte(filler)) {
				out += fmt.Sprintf("%s: %x\n", name, b[:n])
			}
		}
	}
	return out
}

// advanced returns a segment with the connection's next sequence numbers.
func (h *host) advanced(s segment) segment {
	fromA := s.tap == "a"
	s.seq = h.sent[fromA]
	s.acked = h.sent[!fromA]
	h.sent[fromA] += uint32(s.size)
	return s
}

// talk sends new data until each direction has met the entry of the other, and has its grant.
func (h *host) talk(segments ...segment) {
	h.Helper()
	for range 5 {
		for _, s := range segments {
			s = h.advanced(s)
			h.eventually("the slow path works", func() bool { return h.send(s) != "" })
		}
		h.grant()
	}
}

// grant does the keeper's work without waiting for its goroutine.
func (h *host) grant() {
	if h.running == nil {
		return
	}
	k := h.running.kernel.Load().keeper
	for f, r := range h.records() {
		if f.kind.transport == tcp && binary.NativeEndian.Uint32(r.progress(progressAsked)) != 0 {
			k.locked(func() { k.answer(f) })
		}
	}
}

func (h *host) records() map[flow]record {
	records, err := listRecords(h.running.kernel.Load().keeper.maps)
	h.must(err)
	return records
}

func (h *host) eventually(what string, holds func() bool) {
	h.Helper()
	for end := time.Now().Add(time.Minute); !holds(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			h.Fatalf("not within a minute: %s", what)
		}
	}
}

// connection returns both directions of one from tap a to tap b or far.
func connection(tap, client, server string) (there, back segment) {
	there = segment{tap: "a", srcMAC: 0xa, dstMAC: 0xb, src: netip.MustParseAddrPort(client),
		dst: netip.MustParseAddrPort(server), ttl: 64, flags: ack, size: 100}
	back = there
	back.tap, back.srcMAC, back.dstMAC, back.src, back.dst = tap, 0xb, 0xa, there.dst, there.src
	if tap == "far" {
		there.dstMAC, back.srcMAC, back.dstMAC = 1, 0xf, 1
	}
	return there, back
}

// toService is translate for a connection that conntrack then knows.
func (h *host) toService(there, back segment, service string) segment {
	there = h.translate(there, service)
	h.talk(there, back)
	return there
}

// translate makes the host translate a service to a segment's destination, and returns the segment to that service.
func (h *host) translate(there segment, service string) segment {
	backend := there.dst
	there.dst = netip.MustParseAddrPort(service)
	family := "ip6"
	if backend.Addr().Is4() {
		family = "ip"
	}
	h.rule("inet", "nat hook prerouting", fmt.Sprintf("%s daddr %s meta l4proto { tcp, udp } th dport %d dnat to %s", family, there.dst.Addr(),
		there.dst.Port(), backend))
	return there
}

func routed() (there, back segment) { return connection("far", "10.0.0.10:4000", "10.0.1.15:80") }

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
			there.udp, back.udp = isUDP, isUDP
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
			there.udp, back.udp = isUDP, isUDP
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
			context := make([]byte, skbIfindex.offset+4)
			binary.NativeEndian.PutUint32(context[skbIfindex.offset:], uint32(far.Index))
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
