package tunnel

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/mdlayher/socket"
	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"

	"nodenet/internal/base/supervise"
	"nodenet/internal/state"
)

// sockets are the wire of a real host. Tunnel packets are sent from an ordinary UDP
// socket, because the tunnel device neither sets "don't fragment" nor has a way to
// everybody. They arrive at the tunnel device of the other node, where a packet socket
// takes them before any firewall looks into them.
type sockets struct {
	self state.NodeID
	run  uint32 // see message
	part *supervise.Part

	mu      sync.Mutex
	ways    map[key]Way
	peers   map[state.NodeID]*tally
	flights map[uint64]*flight // by the number of a probe
	next    uint64
	udp     *net.UDPConn
	local   netip.Addr   // of udp
	tunnels map[int]bool // by interface index: is it a tunnel device?
}

// tally counts what went to a node and came from it.
type tally struct {
	counts
	asked    uint32 // small probes that asked for an answer
	received uint32 // anything
}

// flight is a volley whose answers are awaited.
type flight struct {
	sizes map[uint64]int
	began time.Time
	got   answers
	done  chan struct{} // closed when all are there
}

func newSockets(self state.NodeID, part *supervise.Part) *sockets {
	return &sockets{self: self, part: part, run: rand.Uint32(), next: rand.Uint64(), peers: map[state.NodeID]*tally{},
		flights: map[uint64]*flight{}, tunnels: map[int]bool{}}
}

func (s *sockets) set(ways map[key]Way) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ways = ways
}

// etherType is one for local experiments (IEEE 802, clause 9.2.3).
const etherType = 0x88b5

func (s *sockets) open(ctx context.Context) (func(), error) {
	c, err := socket.Socket(unix.AF_PACKET, unix.SOCK_DGRAM, 0, "probes", nil)
	if err != nil {
		return nil, fmt.Errorf("open packet socket for probes: %w", err)
	}
	proto := binary.NativeEndian.Uint16([]byte{etherType >> 8, etherType & 0xff})
	if err := c.Bind(&unix.SockaddrLinklayer{Protocol: proto}); err != nil {
		c.Close()
		return nil, fmt.Errorf("bind packet socket for probes: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { s.receive(ctx, c) })
	return func() {
		cancel()
		c.Close()
		wg.Wait()
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.udp != nil {
			s.udp.Close()
			s.udp = nil
		}
	}, nil
}

func (s *sockets) receive(ctx context.Context, c *socket.Conn) {
	b := make([]byte, messageSize) // the rest is padding
	limit := rate.NewLimiter(2000, 500)
	for limit.Wait(ctx) == nil { // anybody in the LAN can send tunnel packets
		n, from, err := c.Recvfrom(context.Background(), b, 0) // Close ends it; a context would cost a goroutine each time
		l, ok := from.(*unix.SockaddrLinklayer)
		if err != nil || !ok {
			continue
		}
		if m, ok := parseMessage(b[:n]); ok && (s.isTunnel(l.Ifindex) || s.isBridged(m, l.Addr)) {
			s.part.Do(func() { s.take(m) })
		}
	}
}

// isBridged reports whether a message at a bridge came from the other node's tunnel: workloads
// cannot send from its MAC.
func (s *sockets) isBridged(m message, from [8]byte) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ways[key{m.from, m.port}].Bridged && bytes.Equal(m.from.VTEPMAC(), from[:6])
}

// isTunnel keeps workloads out: their frames arrive at bridges.
func (s *sockets) isTunnel(index int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	is, known := s.tunnels[index]
	if !known {
		i, err := net.InterfaceByIndex(index)
		is = err == nil && strings.HasPrefix(i.Name, "nv-")
		if len(s.tunnels) > 1000 {
			clear(s.tunnels)
		}
		s.tunnels[index] = is
	}
	return is
}

// take handles a message of another node.
func (s *sockets) take(m message) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w, ok := s.ways[key{m.from, m.port}]
	if !ok {
		return
	}
	t := s.tally(m.from)
	t.received++
	switch m.kind {
	case kindSmall, kindLarge:
		if m.kind == kindSmall {
			t.asked++
		}
		s.send(&w, message{kind: kindAnswer, number: m.number, heard: t.asked}, 0)
	case kindAnswer:
		t.heard, t.counts.run = m.heard, m.run
		if s.landed(m.number) {
			t.back++
		}
	}
}

// landed notes an answer and reports whether it was one to a small probe. s.mu is held.
func (s *sockets) landed(number uint64) (small bool) {
	f := s.flights[number]
	if f == nil {
		return false
	}
	delete(s.flights, number)
	size := f.sizes[number]
	delete(f.sizes, number)
	if !f.got.any {
		f.got.any, f.got.rtt = true, max(time.Since(f.began), 1)
	}
	if size == 0 {
		f.got.small++
	}
	f.got.largest = max(f.got.largest, size)
	if len(f.sizes) == 0 {
		close(f.done)
	}
	return size == 0
}

func (s *sockets) tally(node state.NodeID) *tally {
	if s.peers[node] == nil {
		s.peers[node] = &tally{}
	}
	return s.peers[node]
}

func (s *sockets) received(node state.NodeID) uint32 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tally(node).received
}

func (s *sockets) counts(node state.NodeID) counts {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tally(node).counts
}

func (s *sockets) knock(w *Way) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for range 3 {
		s.next++
		s.send(w, message{kind: kindKnock, number: s.next}, 0)
	}
}

func (s *sockets) volley(ctx context.Context, w *Way, sizes ...int) answers {
	if w.Port == 0 {
		return echo(ctx, w, sizes)
	}
	f := &flight{sizes: map[uint64]int{}, began: time.Now(), done: make(chan struct{})}
	s.mu.Lock()
	for _, size := range sizes {
		s.next++
		f.sizes[s.next], s.flights[s.next] = size, f
		kind := byte(kindLarge)
		if size == 0 {
			kind = kindSmall
			s.tally(w.Node).sent++
		}
		s.send(w, message{kind: kind, number: s.next}, size)
	}
	s.mu.Unlock()
	select {
	case <-f.done:
	case <-ctx.Done():
	case <-time.After(answerTime):
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for number := range f.sizes {
		delete(s.flights, number)
	}
	return f.got
}

// send sends a message in an IP packet of a size, or the least one that holds it. A
// packet that cannot be sent is lost like any other. s.mu is held.
func (s *sockets) send(w *Way, m message, size int) {
	if s.udp == nil || s.local != w.Local {
		if s.udp != nil {
			s.udp.Close()
		}
		c, err := unfragmented.ListenPacket(context.Background(), "udp", netip.AddrPortFrom(w.Local, 0).String())
		if err != nil {
			s.udp = nil
			return
		}
		s.udp, s.local = c.(*net.UDPConn), w.Local
	}
	m.from, m.run, m.port = s.self, s.run, w.Port
	packet, to := tunnelPacket(w, m, size), netip.AddrPortFrom(w.Remote, w.Port)
	// WireGuard has one outer flow, whatever the ports inside are. Another program may hold the port.
	if w.Encrypted || s.sendFrom(m.number, packet, to, w.noChecksum) != nil {
		_, _ = s.udp.WriteToUDPAddrPort(packet, to)
	}
}

// unfragmented makes sockets whose packets are never fragmented, and may be larger than
// the path MTU that the kernel has heard of.
var unfragmented = net.ListenConfig{Control: func(network, _ string, c syscall.RawConn) (err error) {
	cerr := c.Control(func(fd uintptr) { err = dontFragment(int(fd), network == "udp6") })
	return errors.Join(cerr, err)
}}

func dontFragment(fd int, ipv6 bool) error {
	if ipv6 {
		return unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_MTU_DISCOVER, unix.IPV6_PMTUDISC_PROBE)
	}
	return unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_PROBE)
}
