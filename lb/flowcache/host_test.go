package flowcache

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os/exec"
	"runtime"
	"slices"
	"testing"
	"time"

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
	be := binary.BigEndian
	le := binary.NativeEndian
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
	back.tap = tap
	back.srcMAC = 0xb
	back.dstMAC = 0xa
	back.src = there.dst
	back.dst = there.src
	if tap == "far" {
		there.dstMAC = 1
		back.srcMAC = 0xf
		back.dstMAC = 1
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
