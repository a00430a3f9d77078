package flowcache

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"nodenet/internal/paths"
	"nodenet/test/harness/needs"
)

// virtioLen is the length of the header before each frame of a tap.
const virtioLen = 10

// tunnelHost is a host whose tap far is the NIC of the tunnel vx. That leads to 10.0.2.15 and fd02::f.
type tunnelHost struct {
	*host
	cache       *Cache
	there, back segment
	proven      atomic.Bool // the outcome of probes without a checksum
}

func newTunnelHost(t *testing.T, client, server, service string) *tunnelHost {
	h := &tunnelHost{host: newHost(t)}
	h.sh(`ip link add vx address 02:00:00:00:00:01 type vxlan id 7 dstport 4789 remote 10.0.1.15 local 10.0.1.1 udpcsum
		ip link set vx up; ip addr add 10.0.2.1/24 dev vx; ip addr add fd02::1/64 dev vx nodad
		for to in 10.0.2.15 fd02::f; do ip neigh add $to lladdr 02:00:00:00:00:0f dev vx; done`)
	h.there, h.back = connection("far", client, server)
	h.back.summed = true
	h.there = h.translate(h.there, service)
	h.eventually("the slow path works", func() bool { return h.send(h.there) != "" })
	return h
}

func (h *tunnelHost) index(name string) int {
	i, err := net.InterfaceByName(name)
	h.must(err)
	return i.Index
}

// start attaches the programs, and sends packets until both directions have their routes.
func (h *tunnelHost) start() {
	needs.Linux(h, 6, 6)
	h.cache = New(Options{Logger: slog.New(slog.DiscardHandler), FastTunnel: true,
		Prove: func(context.Context, netip.Addr) (bool, bool) { return h.proven.Load(), true }})
	h.running = h.cache
	h.proven.Store(true)
	h.cache.tuning.lifetime = time.Hour
	h.cache.tuning.busyPackets = 0
	h.Cleanup(h.cache.close)
	h.must(h.cache.keep(allLinks, map[int]string{h.index("a"): "a", h.index("vx"): "vx"}))
	h.must(h.keepUnderlay())
	h.learn()
}

func (h *tunnelHost) keepUnderlay() error {
	return h.cache.keepUnderlay(Devices{NIC: "far", Tunnels: []string{"vx"}})
}

func (h *tunnelHost) learn() {
	for range 8 {
		h.send(h.advanced(h.there))
		h.receive(h.advanced(h.back), nil)
		h.grant()
		h.must(h.cache.prover.round(h.Context(), h.cache.kernel.Load()))
	}
}

// receive is send for a segment that arrives in the tunnel. change may alter the outer frame.
func (h *tunnelHost) receive(s segment, change func(frame []byte)) string {
	h.Helper()
	be := binary.BigEndian
	inner := s.bytes()[virtioLen:]
	frame := slices.Concat([]byte{2, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 0xf, 8, 0},
		be.AppendUint16([]byte{0x45, s.class & ecnBits}, uint16(36+len(inner))),
		[]byte{0, 0, 0, 0, 64, unix.IPPROTO_UDP, 0, 0, 10, 0, 1, 15, 10, 0, 1, 1},
		be.AppendUint16([]byte{0x80, 0, 0x12, 0xb5}, uint16(16+len(inner))), []byte{0, 0},
		[]byte{8, 0, 0, 0, 0, 0, 7, 0}, inner)
	if change != nil {
		change(frame)
	}
	be.PutUint16(frame[ethernetLen+ipChecksum:], ^sum(frame[ethernetLen:ethernetLen+20]))
	// Only the kernel vouches for the checksum (VIRTIO_NET_HDR_F_DATA_VALID).
	return strings.Replace(h.write("far", append(make([]byte, virtioLen), frame...)), "a: 02", "a: 00", 1)
}

// sent returns the frame that leaves the NIC for a segment, without the fields that differ between any two.
func (h *tunnelHost) sent(s segment) string {
	h.Helper()
	frame, err := hex.DecodeString(strings.TrimSpace(strings.TrimPrefix(h.send(s), "far: ")))
	if h.must(err); len(frame) == 0 {
		return ""
	}
	ip := frame[virtioLen+ethernetLen:]
	if sum(ip[:20]) != 0xffff {
		h.Errorf("the outer header %x has a wrong checksum", ip[:20])
	}
	for _, at := range []int{ipID, ipChecksum, atUDPLength + 2 - atIP} {
		clear(ip[at : at+2])
	}
	return hex.EncodeToString(frame[virtioLen:])
}

func (h *tunnelHost) blockTunnel() {
	h.block()
	h.rule("inet", "filter hook output", "drop")
}

func inBothVersions(t *testing.T, test func(h *tunnelHost)) {
	t.Run("IPv4", func(t *testing.T) { test(newTunnelHost(t, "10.0.0.10:4000", "10.0.2.15:80", "10.96.0.30:8080")) })
	t.Run("IPv6", func(t *testing.T) { test(newTunnelHost(t, "[fd00::a]:4000", "[fd02::f]:80", "[fd96::30]:8080")) })
}

// TestSameAsTheTunnel: packets that skip the tunnel leave as they would from it.
func TestSameAsTheTunnel(t *testing.T) {
	inBothVersions(t, func(h *tunnelHost) {
		var sent, received []string
		each := func(there, back func(segment)) {
			for class := range byte(4) {
				h.there.class, h.back.class = class, class
				there(h.there)
				back(h.back)
			}
		}
		each(func(s segment) { sent = append(sent, h.sent(s)) }, func(s segment) { received = append(received, h.receive(s, nil)) })
		h.start()
		h.blockTunnel()
		each(func(s segment) {
			if got := h.sent(s); got != sent[s.class] || got == "" {
				h.Errorf("with ECN %d, the NIC sends\n%s, want\n%s", s.class, got, sent[s.class])
			}
		}, func(s segment) {
			if got := h.receive(s, nil); got != received[s.class] || got == "" {
				h.Errorf("with ECN %d, the workload gets\n%s, want\n%s", s.class, got, received[s.class])
			}
		})
	})
}

// outerChanges each alter one byte of an outer frame, by its offset.
var outerChanges = map[string]int{
	"destination MAC": 5, "source MAC": 11, "ECN": 15, "length": 17, "fragment offset": 21, "TTL": 22, "source": 29,
	"destination": 33, "source port": 35, "port": 37, "UDP length": 39, "VXLAN flags": 42, "VNI": 48, "inner MAC": 61,
}

// TestOnlyTheAcceptedHeader: any other outer header is left to the host's rules.
func TestOnlyTheAcceptedHeader(t *testing.T) {
	inBothVersions(t, func(h *tunnelHost) {
		h.start()
		h.blockTunnel()
		for field, at := range outerChanges {
			for range 2 { // the first one must not teach anything
				if got := h.receive(h.back, func(frame []byte) { frame[at] ^= 1 }); got != "" {
					h.Errorf("a packet with another %s has passed", field)
				}
			}
			if h.receive(h.back, nil) == "" {
				h.Fatalf("a packet with another %s has changed the route", field)
			}
		}
		h.cache.Forget()
		if h.receive(h.back, nil)+h.send(h.there) != "" {
			h.Error("a route is left")
		}
	})
}

// TestDroppedHeaderIsNotLearned: the connection has its entries, but the host's rules refuse the outer packets.
func TestDroppedHeaderIsNotLearned(t *testing.T) {
	inBothVersions(t, func(h *tunnelHost) {
		h.start()
		for _, of := range tcpKinds {
			routes := h.cache.kernel.Load().objects.Maps[of.local(routesMap)]
			keys, err := keysOf(routes)
			h.must(err)
			for _, key := range keys {
				h.must(routes.Delete(key))
			}
		}
		h.rule("inet", "filter hook input", "drop")
		h.rule("inet", "filter hook output", "drop")
		before := h.tally(h.cache)
		for range 4 {
			if got := h.send(h.there) + h.receive(h.back, nil); got != "" {
				h.Fatalf("the host's rules were skipped:\n%s", got)
			}
		}
		if got := h.tally(h.cache).since(before); got[fast] != 4 || got[direct] != 0 {
			h.Errorf("outcomes %v: the connection was not cached", got)
		}
	})
}

// TestOtherProgramsOnTheNIC: they get each packet, wherever they were attached.
func TestOtherProgramsOnTheNIC(t *testing.T) {
	h := newTunnelHost(t, "10.0.0.10:4000", "10.0.2.15:80", "10.96.0.30:8080")
	h.start()
	returning := func(verdict int32) *ebpf.Program {
		p, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS,
			Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, verdict), asm.Return()}})
		h.must(err)
		t.Cleanup(func() { _ = p.Close() })
		return p
	}
	passes, drops := returning(-1), returning(2)
	for _, anchor := range []link.Anchor{link.Head(), link.Tail()} {
		for hook, packet := range map[ebpf.AttachType]func() string{
			ebpf.AttachTCXIngress: func() string { return h.receive(h.back, nil) },
			ebpf.AttachTCXEgress:  func() string { return h.send(h.there) },
		} {
			other, err := link.AttachTCX(link.TCXOptions{Interface: h.index("far"), Program: passes, Attach: hook, Anchor: anchor})
			h.must(err)
			h.must(h.keepUnderlay())
			h.learn()
			before := h.tally(h.cache)
			if packet() == "" || h.tally(h.cache).since(before)[direct] != 1 {
				t.Errorf("%v: no packet skips the tunnel beside another program", hook)
			}
			if h.must(other.Update(drops)); packet() != "" {
				t.Errorf("%v: a packet has skipped the other program", hook)
			}
			h.must(other.Close())
		}
	}

	for _, step := range [][3]string{
		{"tc qdisc add dev far clsact", "far has an ingress or clsact qdisc", "tc qdisc del dev far clsact"},
		{"tc qdisc add dev vx root pfifo", "vx has the qdisc pfifo", "tc qdisc del dev vx root"},
		{"ethtool -K vx tx-checksum-ip-generic off", "vx has tx-checksum-ip-generic off", "ethtool -K vx tx on"},
		{"ethtool -K vx tso off", "vx has tx-tcp-segmentation off", "ethtool -K vx tso on"},
	} {
		h.sh(step[0])
		err := h.keepUnderlay()
		before := h.tally(h.cache)
		h.learn()
		if got := h.tally(h.cache).since(before); err == nil || err.Error() != step[1] || got[direct] > 0 || got[fast] == 0 {
			t.Errorf("after %s: %v, outcomes %v", step[0], err, got)
		}
		h.sh(step[2])
	}
}

// TestOnlyProvenPaths: packets skip the tunnel only while probes without a checksum pass, and not soon after losses.
func TestOnlyProvenPaths(t *testing.T) {
	h := newTunnelHost(t, "10.0.0.10:4000", "10.0.2.15:80", "10.96.0.30:8080")
	h.start()
	skips := func() bool {
		h.cache.Forget() // the routes would expire
		h.learn()
		before := h.tally(h.cache)
		return h.send(h.there) != "" && h.tally(h.cache).since(before)[direct] == 1
	}
	if !skips() {
		t.Fatal("no packet skips the tunnel")
	}

	h.proven.Store(false)
	h.learn()
	const want = "UDP packets without a checksum do not reach 10.0.1.15"
	if err := h.keepUnderlay(); skips() || err == nil || err.Error() != want {
		t.Fatalf("on a path that loses them, packets skip the tunnel, or the warning is %v", err)
	}

	h.proven.Store(true)
	h.eventually("packets skip the tunnel again", skips)
	h.must(h.keepUnderlay())
}

func TestQuietPeriod(t *testing.T) {
	// y: all probes pass; n: only those with a checksum; -: none. The last round decides.
	for rounds, want := range map[string]bool{
		"y": true, "n": false, "-": false, "ny": true, "---y": true, "nny": false, "nnyyyyyyyyyy": true,
		"nnyyyyyyyyyynnyyyyyyyyyy": false,
	} {
		p := proof{damper: paths.Damper{Base: quietPeriod}}
		var got bool
		for _, round := range rounds {
			got = p.note(round == 'y', round != '-')
		}
		if got != want {
			t.Errorf("after %s, proven is %t", rounds, got)
		}
	}
}
