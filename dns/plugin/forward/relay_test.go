package forward

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/batch"
	"nodenet/dns/plugin/packed"
	"nodenet/dns/plugin/plugintest"
	"nodenet/test/harness/needs"
)

// serving runs directives whose last is forward.
func serving(t testing.TB, text string) (b, at *plugintest.Block) {
	b = running(t, text)
	return b, b
}

// client asks one question as a receive loop does.
type client struct {
	*plugintest.Block
	q    packed.Question
	msg  *wire.Msg
	done chan *wire.Msg
}

func (c *client) Reply(a *packed.Answer, _ time.Time, _ *batch.Flushes) bool {
	m, err := a.Message(c.q.Name, 0)
	if err != nil {
		return false
	}
	c.done <- m
	return true
}

func (c *client) Chain(ctx context.Context) { go func() { c.done <- c.Send(ctx, c.msg) }() }

// exchangeUDP relays a question, or asks the chain, and waits for the answer.
func exchangeUDP(t testing.TB, b *plugintest.Block, m *wire.Msg) *wire.Msg {
	msg, err := m.Pack()
	if err != nil {
		t.Error(err)
		return m
	}
	w := packed.Writer{Out: make([]byte, packed.Bufsize)}
	if !w.Read(msg) || !w.Limit(0) {
		t.Errorf("%v is not plain", m)
	}
	c := &client{Block: b, q: w.Clone(), msg: m, done: make(chan *wire.Msg, 1)}
	var out batch.Flushes
	if !forwardOf(b).Relay(context.Background(), &c.q, time.Now(), c, &out) {
		c.Chain(context.Background())
	}
	out.Flush()
	return <-c.done
}

// inFlight counts the queries of an upstream that wait for an answer.
func inFlight(u *upstream) (n int) {
	u.pool.mu.Lock()
	defer u.pool.mu.Unlock()
	for _, s := range u.pool.slots {
		if s != nil {
			n += len(s.open)
		}
	}
	return n
}

// TestRelayJoins: equal questions in flight are asked once, those with other
// flags apart.
func TestRelayJoins(t *testing.T) {
	release := make(chan struct{})
	var once sync.Once
	open := func() { once.Do(func() { close(release) }) }
	defer open()
	up := plugintest.NewUpstream(t, func(r *wire.Msg, tcp bool) bool {
		if r.Question[0].Name != "." {
			<-release
		}
		return plugintest.Says("A 192.0.2.7")(r, tcp)
	})
	s, at := serving(t, "forward . "+up.Addr.String())
	var clients sync.WaitGroup
	for i := range 40 {
		clients.Go(func() {
			name := "same.example."
			if i%2 == 1 {
				name = "sAmE.Example."
			}
			m := asking(name, func(m *wire.Msg) { m.CheckingDisabled = i%4 == 3 })
			if r := exchangeUDP(t, at, m); plugintest.Data(r) != "192.0.2.7" {
				t.Errorf("answer %v", r)
			}
		})
	}
	f := forwardOf(s)
	plugintest.WaitFor(t, "all to wait", func() bool { return f.inflight.Load() == 40 })
	if n := up.UDP.Load(); n > 2 {
		t.Errorf("%d queries for two questions", n)
	}
	open()
	clients.Wait()
	plugintest.WaitFor(t, "nothing to be in flight", func() bool { return f.inflight.Load() == 0 })
}

// TestRelayMaxConcurrent: those who wait for the same question count too.
func TestRelayMaxConcurrent(t *testing.T) {
	release := make(chan struct{})
	up := plugintest.NewUpstream(t, func(r *wire.Msg, tcp bool) bool {
		if r.Question[0].Name != "." {
			<-release
		}
		return plugintest.Says("A 192.0.2.7")(r, tcp)
	})
	s, at := serving(t, "forward . "+up.Addr.String()+" {\n max_concurrent 2\n}")
	var clients sync.WaitGroup
	for range 2 {
		clients.Go(func() {
			if got := plugintest.Data(exchangeUDP(t, at, asking("same.example.", nil))); got != "192.0.2.7" {
				t.Errorf("answer %s", got)
			}
		})
	}
	plugintest.WaitFor(t, "both to wait", func() bool { return forwardOf(s).inflight.Load() == 2 })
	if got := plugintest.Data(exchangeUDP(t, at, asking("same.example.", nil))); got != "REFUSED" {
		t.Errorf("third: %s", got)
	}
	close(release)
	clients.Wait()
}

// TestRelayRestart: an upstream whose port was closed for a while is used again
// over new sockets.
func TestRelayRestart(t *testing.T) {
	at := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), needs.Port(t))
	serve := func() (stop func()) {
		pc, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(at))
		if err != nil {
			t.Fatal(err)
		}
		done := make(chan struct{})
		go func() {
			defer close(done)
			buf := make([]byte, 4096)
			for {
				n, from, err := pc.ReadFromUDPAddrPort(buf)
				if err != nil {
					return
				}
				q := new(wire.Msg)
				if q.Unpack(buf[:n]) == nil {
					_, _ = pc.WriteToUDPAddrPort(reply(q, "192.0.2.1", nil), from)
				}
			}
		}()
		return func() { pc.Close(); <-done }
	}
	stop := serve()
	_, srv := serving(t, "forward . "+at.String()+" {\n health_check 10ms\n}")
	ask := func(i int) string {
		return plugintest.Data(exchangeUDP(t, srv, asking(fmt.Sprintf("n%d.example.", i), nil)))
	}
	for i := range 50 {
		if got := ask(i); got != "192.0.2.1" {
			t.Fatalf("answer %s", got)
		}
	}
	stop()
	for i := range 20 {
		if got := ask(100 + i); got != "SERVFAIL" {
			t.Errorf("answer %s of an upstream that is gone", got)
		}
	}
	stop = serve()
	defer stop()
	i := 200
	plugintest.WaitFor(t, "an answer", func() bool { i++; return ask(i) == "192.0.2.1" })
	for range 50 {
		if i++; ask(i) != "192.0.2.1" {
			t.Errorf("no answer after the restart")
		}
	}
}

// TestRelayLosses: of many questions none stays without an answer, while the
// upstream loses some and sockets are renewed all the time.
//
// A question ends after 5 s, and is repeated after eight round trips or 2 s. On a busy machine a round trip is the time
// in which all other clients have their turn. So the clients are few, and the upstream loses no question twice.
func TestRelayLosses(t *testing.T) {
	t.Parallel() // most of it is waiting
	const total, clientCount, lostEvery, renewEvery = 10_000, 32, 25, 200
	pc, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.MustParseAddrPort("127.0.0.1:0")))
	if err != nil {
		t.Fatal(err)
	}
	batch.Enlarge(pc)
	var ports sync.Map
	var lost atomic.Int64
	done := make(chan struct{})
	go func() { // its answers are made of bytes, so that it keeps up
		defer close(done)
		buf := make([]byte, 4096)
		seen := map[string]bool{}
		for {
			n, from, err := pc.ReadFromUDPAddrPort(buf)
			if err != nil {
				return
			}
			ports.Store(from.Port(), true)
			if end := packed.NameEnd(buf[:n], packed.HeaderLen); end > packed.HeaderLen+1 {
				if name := string(buf[packed.HeaderLen:end]); !seen[name] {
					if seen[name] = true; len(seen)%lostEvery == 0 {
						lost.Add(1)
						continue
					}
				}
				copy(buf[2:], []byte{0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0})
				b := append(buf[:end+4], "\xc0\x0c\x00\x01\x00\x01\x00\x00\x0e\x10\x00\x04\xc0\x00\x02\x01"...)
				_, _ = pc.WriteToUDPAddrPort(b, from)
			}
		}
	}()
	defer func() { pc.Close(); <-done }()
	s, at := serving(t, "forward . "+pc.LocalAddr().String())
	u := (*forwardOf(s).upstreams.Load())[0]
	var sent, bad atomic.Int64
	var clients sync.WaitGroup
	for range clientCount {
		clients.Go(func() {
			for i := sent.Add(1); i <= total; i = sent.Add(1) {
				if r := exchangeUDP(t, at, asking(fmt.Sprintf("n%d.example.", i), nil)); r.Rcode != wire.RcodeSuccess {
					bad.Add(1)
				}
				if i%renewEvery == 0 { // new sockets, as after some time
					u.pool.mu.Lock()
					for _, s := range u.pool.slots {
						if s != nil {
							s.asked = socketQueries
						}
					}
					u.pool.mu.Unlock()
				}
			}
		})
	}
	clients.Wait()
	different := 0
	ports.Range(func(any, any) bool { different++; return true })
	t.Logf("%d queries lost, %d failures, %d ports", lost.Load(), bad.Load(), different)
	if lost.Load() < total/lostEvery || bad.Load() > 0 {
		t.Errorf("%d queries were lost, %d questions failed", lost.Load(), bad.Load())
	}
	if different <= poolSockets {
		t.Errorf("%d ports: sockets were not renewed", different)
	}
}

// TestRelayRepeats: a question is repeated until the upstream answers it.
func TestRelayRepeats(t *testing.T) {
	var copies atomic.Int64
	up := plugintest.NewUpstream(t, func(r *wire.Msg, tcp bool) bool {
		if r.Question[0].Name == "lost.example." && copies.Add(1) <= 3 {
			return false
		}
		return plugintest.Says("A 192.0.2.7")(r, tcp)
	})
	_, at := serving(t, "forward . "+up.Addr.String()+" {\n read_timeout 10ms\n}")
	if got := plugintest.Data(exchangeUDP(t, at, asking("lost.example.", nil))); got != "192.0.2.7" || copies.Load() < 4 {
		t.Errorf("answer %s after %d copies of the question", got, copies.Load())
	}
}

// TestRelayForged: neither another ID nor another question nor another sender
// is believed, at a socket that many queries share.
func TestRelayForged(t *testing.T) {
	pc, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.MustParseAddrPort("127.0.0.1:0")))
	if err != nil {
		t.Fatal(err)
	}
	other, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.MustParseAddrPort("127.0.0.1:0")))
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	done := make(chan struct{})
	go func() {
		defer close(done)
		buf := make([]byte, 4096)
		for {
			n, from, err := pc.ReadFromUDPAddrPort(buf)
			if err != nil {
				return
			}
			q := new(wire.Msg)
			if q.Unpack(buf[:n]) != nil || q.Question[0].Name == "." {
				continue
			}
			lie := func(change func(*wire.Msg)) []byte { return reply(q, "203.0.113.6", change) }
			_, _ = other.WriteToUDPAddrPort(lie(nil), from) // all is right but the sender
			for range 20 {
				_, _ = pc.WriteToUDPAddrPort(lie(func(r *wire.Msg) { r.Id += uint16(1 + rand.IntN(65535)) }), from)
			}
			_, _ = pc.WriteToUDPAddrPort(lie(func(r *wire.Msg) { r.Question[0].Name = "b.example." }), from)
			_, _ = pc.WriteToUDPAddrPort(lie(func(r *wire.Msg) { r.Question[0].Qtype = wire.TypeAAAA }), from)
			_, _ = pc.WriteToUDPAddrPort(lie(func(r *wire.Msg) { r.Question = nil }), from)
			good := reply(q, "192.0.2.1", nil)
			_, _ = pc.WriteToUDPAddrPort(good[:len(good)-20], from)
			_, _ = pc.WriteToUDPAddrPort(good, from)
			_, _ = pc.WriteToUDPAddrPort(lie(nil), from) // too late
		}
	}()
	defer func() { pc.Close(); <-done }()
	_, at := serving(t, "forward . "+pc.LocalAddr().String())
	for i := range 50 {
		if got := plugintest.Data(exchangeUDP(t, at, asking(fmt.Sprintf("n%d.example.", i), nil))); got != "192.0.2.1" {
			t.Fatalf("answer %s", got)
		}
	}
}
