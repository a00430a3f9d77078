package fastpath

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

var (
	seed   = flag.Uint64("judge.seed", 1, "of the histories")
	rounds = flag.Int("judge.rounds", 16, "the events of each history")
)

const (
	// The cache's timers. Histories are about what happens before and after them.
	entryLifetime = 250 * time.Millisecond
	idleTime      = 2500 * time.Millisecond

	// slack is by how many seconds two timeouts may differ, because the halves are not read at one moment.
	slack = 20
)

// TestJudge plays random histories through nodes with the cache, and through nodes with slow_path. The same packets
// must arrive, and conntrack must have the same entries, with the same states and timeouts.
func TestJudge(t *testing.T)               { judge(t, false) }
func TestJudgeWithFastTunnel(t *testing.T) { judge(t, true) }

// event is a step of a history. It may return a second part, which runs after the cache's entries have expired.
type event func(s *script, by side, dice *rand.Rand) (later func())

var tcpEvents = map[string]event{
	"nothing":          func(*script, side, *rand.Rand) func() { return nil },
	"reset":            (*script).reset,
	"reset and reuse":  (*script).resetAndReuse,
	"crash and reuse":  (*script).crashAndReuse,
	"forged reset":     (*script).forgeReset,
	"FIN":              (*script).finish,
	"FIN and silence":  (*script).finishAndFallSilent,
	"loss":             (*script).lose,
	"silence":          (*script).fallSilent,
	"duplicates":       (*script).duplicate,
	"reordering":       (*script).reorder,
	"closed window":    (*script).closeWindow,
	"a large transfer": (*script).transfer,
	"deleted entry":    (*script).forget,
}

var udpEvents = map[string]event{
	"nothing":       tcpEvents["nothing"],
	"one way":       (*script).stream,
	"deleted entry": (*script).forget,
}

// trial is a run of the judge.
type trial struct {
	*twins
	dice    *rand.Rand
	scripts []*script
}

func judge(t *testing.T, fastTunnel bool) {
	t.Logf("seed %d", *seed)
	r := &trial{twins: newTwins(t, fastTunnel), dice: rand.New(rand.NewPCG(*seed, uint64(len(t.Name()))))}
	for _, name := range slices.Sorted(maps.Keys(r.paths)) {
		for _, protocol := range []uint8{unix.IPPROTO_TCP, unix.IPPROTO_TCP, unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
			port := uint16(40000 + len(r.scripts))
			r.scripts = append(r.scripts, &script{twins: r.twins, name: name, paths: r.paths[name], protocol: protocol,
				port: port})
		}
	}
	r.File("policy", "policy closed {\nselect app=server\ningress {\nfrom labels app=nobody\n}\n}\n")
	for round := range *rounds {
		r.round()
		switch round % 8 {
		case 2, 6:
			time.Sleep(idleTime) // part of the histories
			r.compare("a long pause")
		case 4, 5:
			r.togglePolicy()
			r.compare("a change of the policy")
		}
	}
	r.wantCachedUDP()
}

// round gives each history an event.
func (r *trial) round() {
	var later []func()
	for _, s := range r.scripts {
		if !s.open {
			s.connect(r.dice)
		}
		if !s.open {
			continue
		}
		if r.dice.IntN(4) > 0 {
			s.history = append(s.history, "chat")
			s.chat()
		}
		events := tcpEvents
		if s.protocol == unix.IPPROTO_UDP {
			events = udpEvents
		}
		names := slices.Sorted(maps.Keys(events))
		name := names[r.dice.IntN(len(names))]
		by := side(r.dice.IntN(2))
		s.history = append(s.history, fmt.Sprintf("%s by %d", name, by))
		if rest := events[name](s, by, r.dice); rest != nil {
			later = append(later, rest)
		}
	}
	time.Sleep(entryLifetime) // pauses are part of a history
	for _, rest := range later {
		rest()
	}
	for _, s := range r.scripts {
		s.giveUp()
	}
	if r.unacknowledged {
		time.Sleep(idleTime) // the silence is part of a history
		r.unacknowledged = false
	}
	r.compare("the round")
}

func (r *trial) togglePolicy() {
	r.denying = !r.denying
	if r.denying {
		r.Run("node1", "nodectl policy add -f policy")
	} else {
		r.Run("node1", "nodectl policy rm closed")
	}
	r.applied()
}

// compare fails unless both halves track the same.
func (r *trial) compare(after string) {
	r.t.Helper()
	all := r.tables()
	for _, s := range r.scripts {
		got := all.of(s.paths[cachedHalf], s.protocol, s.port)
		want := all.of(s.paths[slowHalf], s.protocol, s.port)
		if s.resetByServer && s.history[len(s.history)-1] == "connect" {
			// With the cache, a SYN replaces an entry that the server has reset. Without, only one that the client has.
			isNotOpen := func(e tracked) bool {
				return e.state == nl.TCP_CONNTRACK_CLOSE || e.state == nl.TCP_CONNTRACK_SYN_SENT
			}
			got = slices.DeleteFunc(got, isNotOpen)
			want = slices.DeleteFunc(want, isNotOpen)
		}
		same := func(a, b tracked) bool {
			apart := max(a.timeout, b.timeout) - min(a.timeout, b.timeout)
			a.timeout = b.timeout
			return a == b && apart <= slack
		}
		if !slices.EqualFunc(got, want, same) {
			s.fail("after "+after+", with the cache and without, conntrack has", fmt.Sprintf("%+v", got), fmt.Sprintf("%+v", want))
		}
	}
}

// wantCachedUDP fails unless the rules have missed many datagrams. Each chat has shown that for TCP.
func (r *trial) wantCachedUDP() {
	seen := func(node string) (packets int) {
		_, err := fmt.Sscan(r.Match(r.Run(node, "nft list table inet nodenet-test"), `packets (\d+)`), &packets)
		r.must(err)
		return packets
	}
	for cached, slow := range map[string]string{"node1": "node3", "node2": "node4"} {
		if got, all := seen(cached), seen(slow); got > all*4/5 {
			r.t.Errorf("on %s, %d of %d datagrams took the slow path", cached, got, all)
		}
	}
}

// connect opens a connection, unless its first packet is lost.
func (s *script) connect(dice *rand.Rand) {
	s.history = append(s.history, "connect")
	s.stalled = nil
	s.finished = nil
	// The sequence numbers of a reused port are often a little above the last ones (RFC 6528).
	for i := range s.next {
		s.next[i] += 1000 + dice.Uint32()>>(2+dice.IntN(2)*16)
	}
	s.open = s.control(client, syn)
	masqueraded := s.name == "masqueraded"
	// A stray entry can make conntrack translate the client's port too, and the cache takes only one translation.
	s.sound = s.open && (masqueraded || s.peer[cachedHalf].Port() == s.port)
	if s.open && s.denying && !masqueraded {
		s.fail("a new connection has passed the policy")
	}
	if s.open {
		s.resetByServer = false
		s.control(server, syn|ack)
		s.play(client, s.empty(client))
		s.play(server, s.empty(server)) // the first window with a scale
	}
}

func (s *script) reset(by side, dice *rand.Rand) func() {
	g := s.empty(by)
	g.flags = rst | ack
	if dice.IntN(2) == 0 { // as the response to a segment of an unknown connection
		g.flags = rst
		g.ack = 0
	}
	s.play(by, g)
	s.open = false
	s.resetByServer = by == server
	return nil
}

func (s *script) resetAndReuse(by side, dice *rand.Rand) func() {
	s.reset(by, dice)
	return s.crashAndReuse(by, dice)
}

func (s *script) crashAndReuse(_ side, dice *rand.Rand) func() {
	s.connect(dice)
	return nil
}

// forgeReset sends one that is old, within the window, or far from it. The connection goes on.
func (s *script) forgeReset(by side, dice *rand.Rand) func() {
	if s.finished != nil { // conntrack believes any reset then
		return nil
	}
	offsets := []int32{-7, -101, -1 << 30, 10}
	s.play(by, segment{flags: rst, seq: s.next[by] + uint32(offsets[dice.IntN(len(offsets))]), forged: true})
	s.exchange(by)
	return nil
}

// finish closes one direction, or the second.
func (s *script) finish(by side, _ *rand.Rand) func() {
	if s.finished != nil {
		by = s.finished.other()
		s.open = false
	}
	s.control(by, fin|ack)
	s.play(by.other(), s.empty(by.other()))
	s.finished = &by
	return nil
}

func (s *script) finishAndFallSilent(by side, dice *rand.Rand) func() {
	if s.finished == nil {
		s.finish(by, dice)
	}
	return s.fallSilent(by, dice)
}

// lose leaves data unacknowledged, so its sender repeats it. Then its receiver may respond.
func (s *script) lose(by side, dice *rand.Rand) func() {
	g := s.data(by)
	s.play(by, g)
	recovers := dice.IntN(2) == 0
	return func() {
		for range repeats {
			s.play(by, g)
		}
		if recovers {
			s.play(by.other(), s.empty(by.other()))
		}
	}
}

// fallSilent leaves data unacknowledged, and nobody repeats it.
func (s *script) fallSilent(by side, _ *rand.Rand) func() {
	if s.finished != nil {
		by = s.finished.other()
	}
	s.play(by, s.data(by))
	s.unacknowledged = true
	return nil
}

// duplicate repeats an acknowledgement, as after a gap, at once or after a pause. The connection goes on.
func (s *script) duplicate(by side, dice *rand.Rand) func() {
	repeat := func() {
		for range 5 {
			s.play(by, s.empty(by))
		}
		for range 3 {
			s.exchange(by.other())
		}
	}
	if dice.IntN(2) == 0 {
		return repeat
	}
	repeat()
	return nil
}

func (s *script) reorder(by side, _ *rand.Rand) func() {
	first := s.data(by)
	second := s.data(by)
	late := s.empty(by.other())
	late.ack = second.seq
	s.play(by, second)
	s.play(by, first)
	s.play(by.other(), s.empty(by.other()))
	s.play(by.other(), late)
	return nil
}

func (s *script) closeWindow(by side, dice *rand.Rand) func() {
	s.play(by.other(), s.data(by.other()))
	g := s.empty(by)
	g.closed = true
	s.play(by, g)
	if dice.IntN(2) == 0 {
		s.play(by, s.empty(by))
	}
	return nil
}

// transfer moves up to 3 GiB, half a window at a time. Conntrack does not mind the gaps.
func (s *script) transfer(by side, dice *rand.Rand) func() {
	if !s.sound || s.finished != nil { // without the SYN, conntrack lacks the window's scale
		return nil
	}
	const step = 0xffff << windowScale / 2
	if s.lastWindowClosed[by.other()] {
		s.exchange(by)
	}
	for range 1 << dice.IntN(9) * 3 {
		s.next[by] += step
		s.play(by, s.data(by))
		s.play(by.other(), s.empty(by.other()))
	}
	return nil
}

// forget deletes the entry on one node, as an operator may. The cache notices that when its own entries expire.
func (s *script) forget(_ side, dice *rand.Rand) func() {
	at := dice.IntN(len(s.paths[0].nodes))
	for _, p := range s.paths {
		s.deleteEntry(p.nodes[at], netip.AddrPortFrom(p.client.addr, s.port))
	}
	s.sound = false
	if s.paths[0].to.Port() == serverPort {
		return nil
	}
	// If the server came first, the client's next packet would get another port, and the server would reset that.
	return func() { s.exchange(client) }
}

func (s *script) stream(by side, _ *rand.Rand) func() {
	for range 100 {
		s.play(by, s.data(by))
	}
	return nil
}
