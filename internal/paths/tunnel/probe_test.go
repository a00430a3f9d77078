package tunnel

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"nodenet/internal/state"
	"nodenet/test/harness/bubble"
	"nodenet/test/harness/report"
)

// Two nodes with a network between them, of which each direction may lose packets.
const (
	idA = state.NodeID("aaaaaaaaaaaaaaaaaaaaaaaaaa")
	idB = state.NodeID("bbbbbbbbbbbbbbbbbbbbbbbbba")
)

var (
	addrA, addrB       = netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")
	bridgeA, bridgeB   = netip.MustParseAddr("10.244.1.1"), netip.MustParseAddr("10.244.2.1")
	errDown, errRefuse = errors.New("node cannot be reached"), errors.New("no such method")
)

// traffic guards the hosts: a round tries several ways at a time.
var traffic sync.Mutex

// fakeHost is one end of the network, with the Prober that runs there.
type fakeHost struct {
	wire // the watch's part of it is not called: see grayNet
	*Prober
	id     state.NodeID
	peer   *fakeHost
	deaf   bool       // to what comes to the port of its tunnel
	mtu    int        // largest packet that gets from here to the peer
	queue  int        // takes that many probes of a volley, and drops the rest; 0: all
	every  int        // loses each nth small probe to the peer; 0: none
	coin   *rand.Rand // loses half of the probes; nil: none
	sent   counts
	got    uint32
	stream string // error of the last connection; empty: there is one
	chain  string // its firewall
	odd    netip.Addr
	old    bool // its version has no probes
	noPing bool // it answers no echoes
	source bool // the network drops packets with addresses of workloads
	line   int  // the MTU that routers report around WireGuard; 0: none
	bytes  int  // that its probes and their answers took, around WireGuard
}

func (h *fakeHost) open(context.Context) (func(), error) { return func() {}, nil }
func (h *fakeHost) set(map[key]Way)                      {}
func (h *fakeHost) received(state.NodeID) uint32 {
	traffic.Lock()
	defer traffic.Unlock()
	return h.got
}
func (h *fakeHost) counts(state.NodeID) counts { traffic.Lock(); defer traffic.Unlock(); return h.sent }
func (h *fakeHost) knock(*Way)                 { h.volley(context.Background(), nil, 0) }

func (h *fakeHost) volley(_ context.Context, w *Way, sizes ...int) (a answers) {
	all := true
	traffic.Lock()
	for i, size := range sizes {
		lost := h.peer.deaf || h.peer.old || size > h.mtu || h.queue > 0 && i >= h.queue
		if w != nil && w.Port == 0 {
			lost = h.peer.noPing || size > h.mtu || h.source && w.From == bridgeA
		}
		if w != nil && w.Encrypted && i > 0 && sizes[i-1] > h.mtu { // one unit with the previous probe
			lost = true
		}
		h.bytes += max(size, smallProbe) + smallProbe + 2*aroundWireGuard
		lost = lost || h.coin != nil && h.coin.IntN(2) == 0
		if size == 0 {
			h.sent.sent++
			lost = lost || h.every > 0 && h.sent.sent%uint32(h.every) == 0
		}
		if !lost {
			h.peer.got++
		}
		if size == 0 && !lost {
			h.sent.heard++
		}
		if lost || h.deaf {
			all = false
			continue
		}
		h.got++
		if size == 0 {
			h.sent.back++
			a.small++
		}
		a.any, a.rtt, a.largest = true, time.Millisecond, max(a.largest, size)
	}
	traffic.Unlock()
	if !all && w != nil {
		time.Sleep(answerTime)
	}
	return a
}

// Call implements controller.Peers.
func (h *fakeHost) Call(ctx context.Context, _ state.NodeID, method string, req []byte) ([]byte, error) {
	switch {
	case h.stream != "":
		return nil, errDown
	case h.peer.old:
		return nil, errRefuse
	}
	return h.peer.Handlers()[method](ctx, h.id, req)
}
func (h *fakeHost) Synced() <-chan struct{} { return nil }

func newHost(id state.NodeID, changed func()) *fakeHost {
	h := &fakeHost{id: id, mtu: 1500}
	h.Prober = New(Options{
		Self: id, Peers: h, SyncPort: 7947, Log: slog.New(slog.DiscardHandler), Registry: prometheus.NewRegistry(),
		Changed: changed, wire: h, Refused: func(err error) bool { return errors.Is(err, errRefuse) },
		Streams: func() map[state.NodeID]string {
			if h.stream == "" {
				return nil
			}
			return map[state.NodeID]string{h.peer.id: h.stream}
		},
		Busy:      func() map[state.NodeID]bool { return nil },
		Odd:       func(state.NodeID) netip.Addr { return h.peer.odd },
		Metered:   func(state.NodeID) bool { return false },
		Witnesses: func(*Way) Witnesses { return Witnesses{} },
		Cause: func(uint16, netip.Addr) (string, string) {
			if h.chain == "" {
				return "", ""
			}
			return "chain " + h.chain + " drops them", "open " + h.chain
		},
	})
	return h
}

func TestFindings(t *testing.T) {
	for _, c := range []struct {
		name     string
		with     func(a, b *fakeHost)
		plain    bool   // routes instead of a tunnel
		problem  string // at A, towards B
		fix      string
		mtu      int // 0: 1500
		problemB string

		encrypted bool
	}{
		{name: "all is well", with: func(a, b *fakeHost) {}},
		{name: "B's firewall drops the tunnel's port", with: func(a, b *fakeHost) { b.deaf, b.chain = true, "inet fw in" },
			problem: "packets to its port 4789/udp do not arrive there: chain inet fw in drops them", fix: "on b: open inet fw in",
			problemB: "its packets to port 4789/udp do not arrive here: chain inet fw in drops them"},
		{name: "something between drops it one way", with: func(a, b *fakeHost) { a.deaf = true },
			problem: "its packets to port 4789/udp do not arrive here", fix: "let 4789/udp from 192.0.2.2 in on this node",
			problemB: "packets to its port 4789/udp do not arrive there"},
		{name: "both ways", with: func(a, b *fakeHost) { a.deaf, b.deaf = true, true },
			problem: "do not arrive there; its packets to port 4789/udp do not arrive here", fix: "on b: let 4789/udp from 192.0.2.1 in",
			problemB: "do not arrive there; its packets"},
		{name: "no stream", with: func(a, b *fakeHost) { a.stream, b.stream = "dial tcp 192.0.2.2:7947: i/o timeout", "x" },
			problem: "no connection to its port 7947/tcp (i/o timeout)", fix: "open 7947/tcp between 192.0.2.1 and 192.0.2.2",
			problemB: "no connection to its port 7947/tcp (x)"},
		{name: "neither stream nor tunnel", with: func(a, b *fakeHost) { a.stream, b.stream, a.deaf = "x", "x", true },
			problem: "no response from its port 4789/udp", fix: "open 4789/udp between", problemB: "no response from its port 4789/udp"},
		{name: "encrypted, no stream", encrypted: true, with: func(a, b *fakeHost) { a.stream, b.stream = "x", "x" },
			problem: "no connection to its port 7947/tcp", fix: "open port 7947 for TCP and UDP on b", problemB: "7947/tcp"},
		{name: "encrypted, no packets", encrypted: true, with: func(a, b *fakeHost) { a.deaf, b.deaf = true, true },
			problem: "do not arrive there", fix: "on b: see `nodectl encryption status`", problemB: "do not arrive there"},
		{name: "a narrow path", with: func(a, b *fakeHost) { a.mtu = 1400 }, mtu: 1400},
		{name: "a narrower one", with: func(a, b *fakeHost) { a.mtu = 1237 }, mtu: 1237},
		{name: "a full queue is no narrow path", with: func(a, _ *fakeHost) { a.queue = 3 }},
		{name: "loss", with: func(a, b *fakeHost) { a.every = 4 }, problem: "% of the packets to it are lost", fix: "ip -s link"},
		{name: "translated addresses", with: func(a, b *fakeHost) { b.odd, b.deaf = netip.MustParseAddr("203.0.113.5"), true },
			problem: "it advertises 192.0.2.2 as its address, but its connections come from 203.0.113.5",
			fix:     "run `nodectl encryption on`", problemB: "this node advertises 192.0.2.2 as its address, but its connections come from"},
		{name: "an older version", with: func(a, b *fakeHost) { b.old = true }},
		{name: "plain routes", plain: true, with: func(a, b *fakeHost) { a.mtu = 1400 }, mtu: 1400},
		{name: "a source check", plain: true, with: func(a, b *fakeHost) { a.source = true },
			problem: "the network between drops packets with addresses of workloads", fix: "switch off the source check"},
		{name: "no echoes at all", plain: true, with: func(a, b *fakeHost) { b.noPing = true }},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				changes := 0
				a, b := newHost(idA, func() { changes++ }), newHost(idB, func() {})
				a.peer, b.peer = b, a
				var events []string
				a.o.Event = func(peer, problem string) { events = append(events, peer+": "+problem) }
				toB := Way{Node: idB, Name: "b", Alive: true, Local: addrA, Remote: addrB, Port: 4789, TunnelID: 1}
				toA := Way{Node: idA, Name: "a", Alive: true, Local: addrB, Remote: addrA, Port: 4789, TunnelID: 1}
				toB.Encrypted, toA.Encrypted = c.encrypted, c.encrypted
				if c.plain {
					toB.Port, toB.From, toB.To = 0, bridgeA, bridgeB
					toA.Port, toA.From, toA.To = 0, bridgeB, bridgeA
				}
				a.Set(1500, []Way{toB})
				b.Set(1500, []Way{toA})
				run := func(d time.Duration) {
					for end := time.Now().Add(d); time.Now().Before(end); { // in turn: the hosts share their fields
						time.Sleep(min(a.round(t.Context()), b.round(t.Context())))
					}
				}
				check := func(p *Prober, node state.NodeID, problem, fix string) {
					t.Helper()
					got := p.Path(node)
					if got == nil || (got.Problem != "") != (problem != "") || !strings.Contains(got.Problem, problem) ||
						!strings.Contains(got.Fix, fix) {
						t.Errorf("found %+v, want %q and %q", got, problem, fix)
					}
					if s, said := report.Shown(p.Status()); s.OK != (problem == "") || !said && problem != "" {
						t.Errorf("status: %+v", s)
					}
				}
				run(30 * time.Second)
				check(a.Prober, idB, "", "")

				c.with(a, b)
				run(time.Minute)
				check(a.Prober, idB, c.problem, c.fix)
				check(b.Prober, idA, c.problemB, "")
				if got := a.MTUs()[idB]; got != c.mtu {
					t.Errorf("MTU %d, want %d", got, c.mtu)
				}

				*a = fakeHost{Prober: a.Prober, id: idA, peer: b, mtu: 1500, sent: a.sent, got: a.got}
				*b = fakeHost{Prober: b.Prober, id: idB, peer: a, mtu: 1500, sent: b.sent, got: b.got}
				run(cmp.Or(map[string]time.Duration{"loss": 2 * time.Minute}[c.name], 25*time.Second))
				check(a.Prober, idB, "", "")
				if c.problem == "" && len(events) > 0 ||
					c.problem != "" && (len(events) != 2 || events[0] == "b: " || events[1] != "b: ") {
					t.Errorf("events %q: want one for a fault and one for its end", events)
				}
				if len(a.MTUs()) > 0 || changes != 2*min(c.mtu, 1) {
					t.Errorf("after the repair: MTUs %v, %d changes", a.MTUs(), changes)
				}
			})
		})
	}
}

// Workloads would keep a smaller MTU for ten minutes.
func TestLossDoesNotLowerTheMTU(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a, b := newHost(idA, func() {}), newHost(idB, func() {})
		a.peer, b.peer, a.coin = b, a, rand.New(rand.NewPCG(1, 2))
		a.Set(1500, []Way{{Node: idB, Name: "b", Alive: true, Local: addrA, Remote: addrB, Port: 4789, TunnelID: 1}})
		for round := range 5000 {
			if time.Sleep(a.round(t.Context())); len(a.MTUs()) > 0 {
				t.Fatalf("round %d: MTUs %v", round, a.MTUs())
			}
		}
	})
}

// A new node does not make others' path MTUs unknown.
func TestFindingsStay(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a, b := newHost(idA, func() {}), newHost(idB, func() {})
		a.peer, b.peer, a.mtu = b, a, 1400
		ways := []Way{{Node: idB, Alive: true, Local: addrA, Remote: addrB, Port: 4789}}
		a.Set(1500, ways)
		a.round(t.Context())
		for i := range 20 {
			id := state.NodeIDFromKey([]byte{byte(i)})
			ways = append(ways, Way{Node: id, Local: addrA, Remote: addrB, Port: 4789})
			ways[0].Alive = i%2 == 0
			a.Set(1500, ways)
			a.adopt()
			if a.MTUs()[idB] != 1400 {
				t.Fatalf("MTUs after %d new nodes: %v", i+1, a.MTUs())
			}
		}
		a.Set(9000, ways)
		a.adopt()
		if len(a.MTUs()) > 0 {
			t.Errorf("MTUs with another card: %v", a.MTUs())
		}
	})
}

// The cost of a round does not grow with the cluster.
func TestLargeCluster(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := newHost(idA, func() {})
		a.peer = newHost(idB, func() {})
		busy := map[state.NodeID]bool{}
		a.o.Busy = func() map[state.NodeID]bool { return busy }
		var ways []Way
		for i := range 300 {
			id := state.NodeIDFromKey([]byte{byte(i), byte(i >> 8)})
			ways = append(ways, Way{Node: id, Name: string(id), Alive: i%10 > 0, Local: addrA, Remote: addrB, Port: 4789})
			busy[id] = i%100 == 1
		}
		a.Set(1500, ways)
		tried := map[state.NodeID]int{}
		for range 200 {
			list := a.due(nil, a.o.Busy)
			if len(list) > maxBusy+maxIdle {
				t.Fatalf("%d ways in a round", len(list))
			}
			for _, w := range list {
				tried[w.Node]++
			}
			time.Sleep(a.round(t.Context()))
		}
		for i, w := range ways {
			if n := tried[w.Node]; (n > 0) != w.Alive || busy[w.Node] && n != 200 {
				t.Errorf("way %d was tried %d times: %+v", i, n, w)
			}
		}
	})
}

func FuzzMessage(f *testing.F) {
	m := message{kind: kindAnswer, from: idA, port: 4789, number: 1 << 40, heard: 7}
	f.Add(m.append(nil))
	f.Add(tunnelPacket(&Way{Node: idB, Remote: addrB, TunnelID: 1}, m, 1500)[8+14:])
	f.Fuzz(func(t *testing.T, b []byte) {
		if m, ok := parseMessage(b); ok && string(m.append(nil)) != string(b[:messageSize]) {
			t.Errorf("%x became %+v", b, m)
		}
	})
}

func TestTunnelPacket(t *testing.T) {
	m := message{kind: kindLarge, from: idA, port: 4789}
	for _, remote := range []string{"192.0.2.2", "2001:db8::2"} {
		w := Way{Node: idB, Remote: netip.MustParseAddr(remote), TunnelID: 5}
		b := tunnelPacket(&w, m, 1500)
		if headers := map[bool]int{true: 20 + 8, false: 40 + 8}[w.Remote.Is4()]; len(b)+headers != 1500 {
			t.Errorf("to %s: %d bytes and %d of headers", remote, len(b), headers)
		}
		if got, ok := parseMessage(b[8+14:]); !ok || got != m || b[6] != 5 {
			t.Errorf("to %s: %x", remote, b[:64])
		}
	}
}
