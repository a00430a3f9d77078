package fastpath

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// Flags of TCP.
const (
	fin = 0x01
	syn = 0x02
	rst = 0x04
	ack = 0x10
)

// side is an end of a connection.
type side int

const (
	client side = iota
	server
)

func (s side) other() side { return 1 - s }

// segment is what a side sends. For UDP, only its size counts.
type segment struct {
	flags    byte
	seq, ack uint32
	size     int
	closed   bool // its window is zero
	forged   bool // its receiver would ignore it, so the cache may drop it
}

// script plays one client port in both halves, and fails as soon as they deliver different packets.
type script struct {
	*twins
	name     string
	paths    [2]path
	protocol uint8
	port     uint16
	history  []string

	peer             [2]netip.AddrPort // the client as the server saw it last, by half
	next             [2]uint32         // the next sequence number, by side
	lastWindowClosed [2]bool           // by side
	open             bool
	resetByServer    bool // that has ended the last connection
	// sound: the nodes have tracked the connection from its start, so it must get the cache.
	sound bool
	// finished is the side that has closed its direction.
	finished *side
	// stalled repeats a packet that the nodes have dropped. Both ends wait for that one, so nothing else is played.
	stalled func()
}

func (s *script) fail(format string, args ...string) {
	s.t.Helper()
	s.t.Fatalf("%s, protocol %d, port %d, after %q: %s %q", s.name, s.protocol, s.port, s.history, format, args)
}

// bytes returns a segment from its sequence number on.
func (s *script) bytes(g segment) []byte {
	data := make([]byte, g.size)
	if s.protocol == unix.IPPROTO_UDP {
		return slices.Concat(binary.BigEndian.AppendUint16(nil, uint16(8+g.size)), []byte{0, 0}, data)
	}
	var options []byte
	if g.flags&syn != 0 {
		options = []byte{1, 3, 3, windowScale}
	}
	b := binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, g.seq), g.ack)
	b = append(b, byte(5+len(options)/4)<<4, g.flags, 0xff, 0xff, 0, 0, 0, 0)
	if g.closed {
		clear(b[10:12])
	}
	return slices.Concat(b, options, data)
}

const windowScale = 7

// play sends a segment in both halves. It reports whether it has arrived, and whether it has skipped all rules.
func (s *script) play(from side, g segment) (arrived, fast bool) {
	s.t.Helper()
	if s.stalled != nil {
		return false, false
	}
	s.lastWindowClosed[from] = g.closed
	var seen [2][]string
	for _, half := range []int{slowHalf, cachedHalf} {
		seen[half], arrived, fast = s.deliver(half, from, s.bytes(g))
	}
	dropped := g.forged && len(seen[cachedHalf]) == 0
	if !slices.Equal(seen[cachedHalf], seen[slowHalf]) && !dropped {
		s.fail(fmt.Sprintf("side %d sends %+v; with the cache, and without, there arrive", from, g),
			fmt.Sprint(seen[cachedHalf]), fmt.Sprint(seen[slowHalf]))
	}
	if !arrived && !g.forged {
		s.stalled = func() { s.play(from, g) }
	}
	return arrived, fast
}

// giveUp lets a stalled connection time out.
func (s *script) giveUp() {
	again := s.stalled
	if again == nil {
		return
	}
	for range repeats {
		s.stalled = nil
		again()
	}
	s.stalled = nil
	s.open = false
}

// repeats of a segment are what a sender manages in three seconds.
const repeats = 4

// deliver sends a packet in one half, and describes all that arrive at both ends.
func (s *script) deliver(half int, from side, sent []byte) (seen []string, arrived, fast bool) {
	p := s.paths[half]
	if from == client {
		s.send(p.client, s.protocol, packet{netip.AddrPortFrom(p.client.addr, s.port), p.to.Port(), sent}, p.to.Addr())
	} else {
		peer := s.peer[half]
		s.send(p.server, s.protocol, packet{netip.AddrPortFrom(p.server.addr, serverPort), peer.Port(), sent}, peer.Addr())
	}
	s.drainKernel()

	for at, e := range []*end{p.client, p.server} {
		for _, got := range s.receive(e, s.protocol) {
			const offset, longest = 8, 6 << 4
			if s.protocol == unix.IPPROTO_TCP && got.rest[offset] > longest {
				continue // a node probes the backend, with the options of a real kernel
			}
			const urgent = 15 // the lower byte of the pointer
			slow := s.protocol == unix.IPPROTO_TCP && got.rest[urgent] != 0
			if slow {
				got.rest[urgent] = 0
			}
			if side(at) != from && slices.Equal(got.rest, sent) {
				arrived = true
				fast = !slow
			}
			if arrived && side(at) == server {
				s.peer[half] = got.from
			}
			seen = append(seen, fmt.Sprintf("at side %d, from the address that the client sent to: %t: %x",
				at, got.from == p.to, got.rest))
		}
	}
	return seen, arrived, fast
}

// empty returns a side's next segment without data.
func (s *script) empty(from side) segment {
	return segment{flags: ack, seq: s.next[from], ack: s.next[from.other()]}
}

// data returns a side's next segment with data.
func (s *script) data(from side) segment {
	g := s.empty(from)
	if s.finished == nil || *s.finished != from {
		g.size = 20
		s.next[from] += 20
	}
	return g
}

// control sends a SYN or a FIN, which take a sequence number.
func (s *script) control(from side, flags byte) (arrived bool) {
	g := s.empty(from)
	g.flags = flags
	if flags&ack == 0 {
		g.ack = 0
	}
	s.next[from]++
	arrived, _ = s.play(from, g)
	return arrived
}

// exchange sends data in both directions. All of it is acknowledged afterwards.
func (s *script) exchange(first side) (arrived, fast bool) {
	arrived = true
	fast = true
	for i, from := range []side{first, first.other(), first} {
		g := s.empty(from)
		if i < 2 {
			g = s.data(from)
		}
		came, skipped := s.play(from, g)
		arrived = arrived && came
		fast = fast && skipped
	}
	return arrived, fast
}

// chat keeps the connection busy. A sound one of TCP is cached when it returns.
func (s *script) chat() {
	const busy = 40
	deadline := time.Now().Add(patience)
	for n := 0; ; n++ {
		arrived, fast := s.exchange(client)
		mustBeFast := s.sound && s.protocol == unix.IPPROTO_TCP
		switch {
		case s.sound && !arrived:
			s.fail("a packet of a sound connection is lost")
		case mustBeFast && fast, !mustBeFast && n == busy:
			return
		case time.Now().After(deadline):
			s.fail("the connection is not cached")
		case n > busy:
			time.Sleep(time.Millisecond) // lets the daemon write its grant
		}
	}
}
