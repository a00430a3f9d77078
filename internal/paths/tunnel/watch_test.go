package tunnel

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"nodenet/internal/paths"
	"nodenet/internal/paths/synprobe"
	"nodenet/internal/state"
	"nodenet/test/harness/bubble"
	"nodenet/test/harness/report"
)

// conditions are those of the network and of the peers, as one node meets them.
type conditions struct {
	loss      float64 // of the probes
	halfBond  bool    // the flows of every second source port are dropped
	cut       bool    // nothing passes
	rejected  bool    // a firewall rejects everything
	flapping  bool    // cut for 3 of each 6 seconds
	noTunnel  bool    // only the packets of workloads are dropped
	frozen    bool    // the peer's daemon
	stopped   bool    // likewise
	starting  bool    // its daemon responds on the stream, but not to probes
	starved   bool    // it responds to the beginning of a burst
	hidden    bool    // its firewall drops SYNs and echoes on the data path
	slack     time.Duration
	idle      bool // no workload sends
	metered   bool
	workloads bool // the peer has some

	peersLossy bool // their other paths lose probes too
}

// grayNet is the wire and the peers of a running Prober.
type grayNet struct {
	*Prober
	way Way

	mu      sync.Mutex
	now     conditions
	since   time.Time
	coin    *rand.Rand
	port    int
	packets uint64
	probes  int // in bursts
	asked   int
	faults  map[state.NodeID]state.PathVerdict
	changes int
}

var dataPort, syncPort = netip.AddrPortFrom(bridgeB, 53), netip.AddrPortFrom(addrB, 7947)

var idThird = state.NodeIDFromKey([]byte("third"))

// The kinds of path.
var grayWays = map[string]Way{
	"tunnel":    {Node: idB, Name: "b", Alive: true, Local: addrA, Remote: addrB, Port: 4789},
	"encrypted": {Node: idB, Name: "b", Alive: true, Local: addrA, Remote: addrB, Port: 4789, Encrypted: true},
	"routes":    {Node: idB, Name: "b", Alive: true, Local: addrA, Remote: addrB, From: bridgeA, To: bridgeB},
}

// startGray runs a Prober for a minute under some conditions.
func startGray(t *testing.T, w Way, use Use, c conditions, seed uint64) *grayNet {
	g := &grayNet{way: w, now: c, coin: rand.New(rand.NewPCG(seed, 1))}
	g.Prober = New(Options{
		Self: idA, Peers: g, Log: slog.New(slog.DiscardHandler), Registry: prometheus.NewRegistry(), wire: g,
		Changed: func() {},
		Refused: func(error) bool { return false },
		Streams: func() map[state.NodeID]string { return nil },
		Odd:     func(state.NodeID) netip.Addr { return netip.Addr{} },
		Cause:   func(uint16, netip.Addr) (string, string) { return "", "" },
		Slack:   func() time.Duration { return g.conditions().slack },
		Metered: func(state.NodeID) bool { return g.conditions().metered },
		Busy: func() map[state.NodeID]bool {
			return map[state.NodeID]bool{idB: !g.conditions().idle, idThird: true}
		},
		Witnesses: func(*Way) Witnesses {
			return Witnesses{DataPath: []synprobe.Target{{To: dataPort}}, Sync: []synprobe.Target{{To: syncPort}},
				Workloads: g.conditions().workloads}
		},
		Faults: func(faults map[state.NodeID]state.PathVerdict) {
			g.mu.Lock()
			defer g.mu.Unlock()
			if len(faults) != len(g.faults) {
				g.changes++
			}
			g.faults = faults
		},
	})
	g.SetUse(use)
	g.Set(1500, []Way{w})
	var running sync.WaitGroup
	running.Go(func() {
		if err := g.Run(t.Context()); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(running.Wait)
	time.Sleep(time.Minute + time.Duration(seed)*263*time.Millisecond)
	return g
}

func (g *grayNet) change(c conditions) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.now = c
	g.since = time.Now()
}

func (g *grayNet) conditions() conditions {
	g.mu.Lock()
	defer g.mu.Unlock()
	c := g.now
	c.cut = c.cut || c.flapping && time.Since(g.since)%(6*time.Second) < 3*time.Second
	return c
}

// seen returns the published fault, how often it has changed, and the probes of all bursts.
func (g *grayNet) seen() (fault string, changes, probes int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.faults[idB].Reason, g.changes, g.probes
}

// await returns how long it takes until the published fault is the wanted one, up to an hour.
func (g *grayNet) await(want string) time.Duration {
	began := time.Now()
	for fault, _, _ := g.seen(); fault != want && time.Since(began) < time.Hour; fault, _, _ = g.seen() {
		time.Sleep(100 * time.Millisecond)
	}
	return time.Since(began)
}

// passes reports whether a packet on the data path gets to the peer's kernel and back.
func (g *grayNet) passes() bool {
	c := g.conditions()
	g.mu.Lock()
	defer g.mu.Unlock()
	g.port++
	dropped := c.cut || c.rejected || c.noTunnel || c.halfBond && g.port%2 == 0
	return !dropped && g.coin.Float64() >= c.loss
}

// answered reports whether a probe is.
func (g *grayNet) answered(w *Way) bool {
	c := g.conditions()
	if w.Port == 0 {
		return g.passes() && !c.hidden
	}
	return g.passes() && !c.frozen && !c.stopped && !c.starting
}

func (g *grayNet) burst(_ context.Context, w *Way, b burst) (sample, error) {
	answered := make([]bool, b.probes)
	g.mu.Lock()
	g.probes += b.probes
	handled := g.coin.IntN(b.probes + 1)
	g.mu.Unlock()
	unit := g.answered(w)
	for i := range answered {
		if !w.Encrypted || b.gap > 0 { // WireGuard sends what waits together as one unit
			unit = g.answered(w)
		}
		answered[i] = unit && (!g.conditions().starved || i < handled)
		time.Sleep(b.gap)
	}
	s := sampleOf(answered)
	if s.answered < s.sent {
		time.Sleep(b.wait)
	}
	return s, nil
}

func (g *grayNet) volley(_ context.Context, w *Way, sizes ...int) (a answers) {
	all := true
	for _, size := range sizes {
		if !g.answered(w) {
			all = false
			continue
		}
		a.any = true
		a.rtt = time.Millisecond
		a.largest = max(a.largest, size)
		if size == 0 {
			a.small++
		}
	}
	if !all {
		time.Sleep(answerTime)
	}
	return a
}

func (g *grayNet) responds(_ context.Context, _ synprobe.Result, targets []synprobe.Target) synprobe.Result {
	const tries = 5
	for range tries {
		switch c := g.conditions(); {
		case targets[0].To == dataPort:
			if g.passes() && !c.hidden {
				return synprobe.Refused
			}
		case c.cut:
		case c.stopped || c.rejected:
			return synprobe.Refused
		default:
			return synprobe.Open
		}
		time.Sleep(answerTime / tries)
	}
	return synprobe.Silent
}

func (g *grayNet) forwarded() uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.now.idle {
		g.packets++
	}
	return g.packets
}

// Call implements controller.Peers.
func (g *grayNet) Call(ctx context.Context, _ state.NodeID, _ string, _ []byte) ([]byte, error) {
	g.mu.Lock()
	g.asked++
	g.mu.Unlock()
	if c := g.conditions(); c.cut || c.rejected || c.frozen || c.stopped {
		<-ctx.Done()
		return nil, errDown
	}
	return state.Encode(knocked{Lossy: g.conditions().peersLossy})
}

func (*grayNet) Synced() <-chan struct{}                  { return nil }
func (*grayNet) open(context.Context) (func(), error)     { return func() {}, nil }
func (*grayNet) set(map[key]Way)                          {}
func (*grayNet) discover(netip.AddrPort, int, func()) int { return 0 }
func (*grayNet) knock(*Way)                               {}
func (*grayNet) received(state.NodeID) uint32             { return 0 }
func (*grayNet) counts(state.NodeID) counts               { return counts{} }

const brokenText, lossyText = "the path to b is broken", "the path to b is lossy"

var (
	withServices = Use{Services: true}
	asCandidate  = Use{Candidates: map[state.NodeID]bool{idA: true, idB: true}}
)

// The clock is a fake one, so the times are exact.
func TestVerdicts(t *testing.T) {
	for _, c := range []struct {
		name   string
		fault  conditions
		want   string
		within time.Duration
	}{
		{"a cut", conditions{cut: true}, brokenText, 7 * time.Second},
		{"a rejecting firewall", conditions{rejected: true, workloads: true}, brokenText, 7 * time.Second},
		{"only gossip passes", conditions{noTunnel: true}, brokenText, 7 * time.Second},
		{"half of a bond", conditions{halfBond: true}, lossyText, 5 * time.Second},
		{"20 % loss", conditions{loss: 0.2}, lossyText, 10 * time.Second},
	} {
		for kind, w := range grayWays {
			for reason, use := range map[string]Use{"traffic": withServices, "candidate": asCandidate} {
				t.Run(c.name+", "+kind+", "+reason, func(t *testing.T) {
					for seed := range uint64(4) {
						bubble.Test(t, func(t *testing.T) {
							healthy := conditions{idle: !use.Services}
							faulty := c.fault
							faulty.idle = healthy.idle
							g := startGray(t, w, use, healthy, seed)
							g.change(faulty)
							if took := g.await(c.want); took > c.within {
								t.Fatalf("seed %d: %q after %s, want it within %s", seed, c.want, took, c.within)
							}
							if s, _ := report.Shown(g.Status()); s.OK {
								t.Errorf("status is %+v", s)
							}

							faulty.idle = true // the traffic avoids it
							g.change(faulty)
							time.Sleep(2 * time.Minute)
							if _, changes, _ := g.seen(); changes != 1 {
								t.Errorf("seed %d: %d changes while the fault lasts", seed, changes)
							}

							g.change(conditions{idle: true})
							if took := g.await(""); took < minQuiet/2 || took > minQuiet+5*time.Second {
								t.Errorf("seed %d: the path returns after %s", seed, took)
							}
						})
					}
				})
			}
		}
	}
}

func TestFlappingLinkStaysAvoided(t *testing.T) {
	for seed := range uint64(8) {
		bubble.Test(t, func(t *testing.T) {
			g := startGray(t, grayWays["tunnel"], withServices, conditions{}, seed)
			g.change(conditions{flapping: true})
			if took := g.await(brokenText); took > 15*time.Second {
				t.Errorf("seed %d: a verdict after %s", seed, took)
			}
			time.Sleep(10 * time.Minute)
			if _, changes, _ := g.seen(); changes != 1 {
				t.Errorf("seed %d: %d changes", seed, changes)
			}
		})
	}
}

func TestLateIsNoFault(t *testing.T) {
	for name, c := range map[string]conditions{
		"a frozen daemon":                 {frozen: true, workloads: true},
		"a stopped daemon":                {stopped: true, workloads: true},
		"a starting daemon":               {starting: true, workloads: true},
		"a starved daemon":                {starved: true, workloads: true},
		"a frozen one behind a firewall":  {frozen: true, hidden: true, workloads: true},
		"a stopped one without workloads": {stopped: true, hidden: true},
		"this node is starved":            {cut: true, slack: 2 * lateSlack},
		"2 % loss":                        {loss: 0.02},
	} {
		for kind, w := range grayWays {
			t.Run(name+", "+kind, func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					g := startGray(t, w, withServices, conditions{hidden: c.hidden}, 0)
					g.change(c)
					time.Sleep(10 * time.Minute)
					if fault, changes, _ := g.seen(); changes > 0 {
						t.Errorf("%d changes, to %q", changes, fault)
					}
				})
			})
		}
	}
}

func TestShortOutageIsNoFault(t *testing.T) {
	for seed := range uint64(8) {
		bubble.Test(t, func(t *testing.T) {
			g := startGray(t, grayWays["tunnel"], withServices, conditions{}, seed)
			g.change(conditions{cut: true})
			time.Sleep(3 * time.Second)
			g.change(conditions{})
			time.Sleep(time.Minute)
			if _, changes, _ := g.seen(); changes > 0 {
				t.Errorf("seed %d: a verdict", seed)
			}
		})
	}
}

func TestRelapseDoublesTheQuietPeriod(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := startGray(t, grayWays["tunnel"], withServices, conditions{}, 0)
		quietPeriod := func() time.Duration {
			g.change(conditions{halfBond: true})
			g.await(lossyText)
			g.change(conditions{})
			return g.await("").Truncate(minQuiet)
		}
		for _, want := range []time.Duration{1, 2, 4, 8, 16, 16} {
			if got := quietPeriod(); got != want*minQuiet {
				t.Errorf("quiet for %s, want %s", got, want*minQuiet)
			}
		}
		time.Sleep(paths.RelapseTime)
		if got := quietPeriod(); got != minQuiet {
			t.Errorf("after a good while: quiet for %s", got)
		}
	})
}

func TestVerdictOutlastsSuspicionButNotDeath(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := startGray(t, grayWays["tunnel"], withServices, conditions{}, 0)
		w := g.way
		w.Alive = false
		w.Suspect = true
		g.Set(1500, []Way{w})
		g.change(conditions{cut: true})
		if took := g.await(brokenText); took > 7*time.Second {
			t.Errorf("of a suspect node: a verdict after %s", took)
		}
		g.Set(1500, []Way{g.way})
		time.Sleep(time.Minute)
		if _, changes, _ := g.seen(); changes != 1 {
			t.Errorf("%d changes", changes)
		}
		w.Suspect = false
		g.Set(1500, []Way{w})
		if took := g.await(""); took > time.Second {
			t.Errorf("of a dead node: the verdict stays for %s", took)
		}
	})
}

func TestIdlePathsGetNoBursts(t *testing.T) {
	for name, c := range map[string]struct {
		kind string
		use  Use
		is   conditions
	}{
		"a tunnel":                  {"tunnel", withServices, conditions{idle: true}},
		"plain routes":              {"routes", withServices, conditions{idle: true}},
		"routes without echoes":     {"routes", withServices, conditions{idle: true, hidden: true}},
		"traffic, but no service":   {"tunnel", Use{}, conditions{}},
		"to a node that is none":    {"tunnel", Use{Candidates: map[state.NodeID]bool{idA: true}}, conditions{idle: true}},
		"metered, of a candidate":   {"encrypted", asCandidate, conditions{idle: true, metered: true}},
		"metered, with traffic":     {"encrypted", withServices, conditions{metered: true}},
		"metered, idle and lossy":   {"encrypted", withServices, conditions{idle: true, metered: true, loss: 0.2}},
		"metered, idle and cut off": {"encrypted", withServices, conditions{idle: true, metered: true, cut: true}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				g := startGray(t, grayWays[c.kind], c.use, c.is, 0)
				time.Sleep(time.Hour)
				if _, _, probes := g.seen(); probes > 0 {
					t.Errorf("%d probes in bursts", probes)
				}
			})
		})
	}
}

// A path that is not watched gets its verdict after a try has lost a probe, or when the other node asks.
func TestAlerts(t *testing.T) {
	t.Run("a lost probe on a metered path with traffic", func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			g := startGray(t, grayWays["encrypted"], withServices, conditions{metered: true}, 0)
			g.change(conditions{metered: true, noTunnel: true})
			if took := g.await(brokenText); took > calm+8*time.Second {
				t.Errorf("a verdict after %s", took)
			}
		})
	})
	t.Run("the other node asks, and is told", func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			g := startGray(t, grayWays["tunnel"], withServices, conditions{idle: true}, 8)
			g.change(conditions{idle: true, halfBond: true})
			if _, err := g.answer(t.Context(), idB, knock{Port: 4789}); err != nil {
				t.Fatal(err)
			}
			if took := g.await(lossyText); took > 4*time.Second {
				t.Errorf("a verdict after %s", took)
			}
			g.mu.Lock()
			defer g.mu.Unlock()
			if g.asked != 1 {
				t.Errorf("the other node was told %d times", g.asked)
			}
		})
	})
}

func TestWatchOfLargeClusterIsBounded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := startGray(t, grayWays["routes"], withServices, conditions{}, 0)
		var ways []Way
		for i := range 1000 {
			w := g.way
			w.Node = state.NodeIDFromKey([]byte{byte(i), byte(i >> 8)})
			ways = append(ways, w)
		}
		g.Set(1500, ways)
		time.Sleep(2 * calm)
		_, _, before := g.seen()
		const seconds = 60
		time.Sleep(seconds * time.Second)
		_, _, after := g.seen()
		if rate := (after - before) / seconds; rate == 0 || rate > maxBusy*shortBurst {
			t.Errorf("%d probes a second, want 1 to %d", rate, maxBusy*shortBurst)
		}
	})
}

func TestForwardedIn(t *testing.T) {
	snmp := strings.Join([]string{"Ip: Forwarding InReceives ForwDatagrams", "Ip: 1 900 30", "Icmp: InMsgs", "Icmp: 4"}, "\n")
	const snmp6 = "Ip6InDelivers   \t5\nIp6OutForwDatagrams     \t12\nIp6OutRequests \t7\n"
	if got := forwardedIn(snmp, snmp6); got != 42 {
		t.Errorf("both IP versions: %d", got)
	}
	if got := forwardedIn(snmp, ""); got != 30 {
		t.Errorf("without IPv6: %d", got)
	}
}
