package gray

import (
	"cmp"
	"flag"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"nodenet/internal/base/testhook"
	"nodenet/test/harness/scenario"
)

var (
	encrypt = flag.Bool("encrypted", false, "compare encrypted clusters with their controls")
	// The default outlasts a first quiet period, whose costs belong to the reaction.
	aftermath = flag.Duration("aftermath", 40*time.Second, "how long a comparison goes on after the event")
)

const (
	// utilisation is the part of the backends' capacity that the clients ask for.
	utilisation = 2.0 / 3
	// faultTime is longer than the slowest reaction takes.
	faultTime = 25 * time.Second
	// timelineStep is the resolution of the losses in the log.
	timelineStep = 5 * time.Second
)

// event is a row of the comparison.
type event struct {
	fault   fault
	lasts   time.Duration // 0: faultTime
	clients row           // for startClients

	harmless  bool   // no node is lastingly worse than another, so no address may move twice
	failsOver bool   // the takeover from a dead holder moves addresses, and the reactions must add no move
	helps     string // the clients whose names begin like this must lose fewer requests with the reactions
	runs      int    // of the event, whose losses are summed; 0: one
}

// outcome is what an event has cost one cluster.
type outcome struct {
	sent, lost   int
	lostByHelped int // see event.helps
	moves        int // of the address that moved most often
}

// allowance returns how far the losses of two equal clusters may differ. Chance picks each request's backend, and the
// frames that a lossy link drops. The variance of a count of independent losses is at most its mean, so this is at
// least three standard deviations of the difference. It allows 9 losses against none, and 13 % more than 1000.
func allowance(a, b int) int { return int(3 * math.Sqrt(float64(a+b))) }

// judge returns what is wrong with the outcomes.
func (e event) judge(with, without outcome) (problems []string) {
	if with.lost-without.lost > allowance(with.lost, without.lost) {
		problems = append(problems, "the reactions lose more")
	}
	if e.harmless && with.moves > 1 {
		problems = append(problems, "an address moves twice")
	}
	if e.failsOver && max(with.moves, without.moves) > 2 {
		problems = append(problems, "an address moves more often than away and back")
	}
	if e.failsOver && with.moves > without.moves {
		problems = append(problems, "the reactions move an address more often")
	}
	saved := without.lostByHelped - with.lostByHelped
	if e.helps != "" && saved <= allowance(with.lostByHelped, without.lostByHelped) {
		problems = append(problems, "the reactions do not help")
	}
	if !e.harmless && without.lost == 0 {
		problems = append(problems, "the fault has no effect")
	}
	return problems
}

// side is one of the two clusters of a comparison.
type side struct {
	name string
	env  []string

	// Both are closed also if the subtest fails.
	ready, measured chan struct{}
	outcome         outcome // zero: it has failed
}

func newSide(name string, env ...string) *side {
	return &side{name: name, env: env, ready: make(chan struct{}), measured: make(chan struct{})}
}

// compare runs an event in two clusters at the same time, so that a stall of the machine costs both the same.
func compare(t *testing.T, e event) {
	whole := scenario.New(t)
	name := strings.TrimPrefix(t.Name(), "TestSystemControl")
	m := plain
	if *encrypt {
		m = encrypted
	}
	with := newSide("with")
	without := newSide("without", testhook.EnvNoReactions+"=1")

	var running sync.WaitGroup
	for s, other := range map[*side]*side{with: without, without: with} {
		running.Go(func() {
			ready := sync.OnceFunc(func() { close(s.ready) })
			measured := sync.OnceFunc(func() { close(s.measured) })
			defer ready()
			defer measured()
			t.Run(s.name, func(t *testing.T) {
				c := &cluster{Scenario: whole.Part(t), mode: m, env: s.env}
				trial := c.prepare(e)
				ready()
				<-other.ready
				s.outcome = trial.runAll()
				measured()
				<-other.measured
				if s == with { // here a failure also logs the status of the cluster that reacts
					e.report(t, name, with.outcome, without.outcome)
				}
			})
		})
	}
	running.Wait()
}

// report logs the row of the table, and judges it.
func (e event) report(t *testing.T, name string, with, without outcome) {
	if without.sent == 0 {
		t.Fatal("the control has no result")
	}
	problems := strings.Join(e.judge(with, without), "; ")
	t.Logf("| %s | %d | %d | %d | %d | %d | %d | %s |", name, with.sent, with.lost, without.lost,
		allowance(with.lost, without.lost), with.moves, without.moves, cmp.Or(problems, "ok"))
	if problems != "" {
		t.Error(problems)
	}
}

// trial is an event in one cluster.
type trial struct {
	*load
	event event
	wire  *tap
}

// prepare returns when the cluster serves its load without a loss, and node1 holds all addresses.
func (c *cluster) prepare(e event) *trial {
	c.setUp()
	t := &trial{event: e, wire: c.tapSwitch()}
	t.load = c.startClients(e.clients)
	for _, b := range c.backends {
		b.limit(t.rate / utilisation / size)
	}
	t.awaitCleanRun("before the event", time.Now(), shortRun)
	c.Eventually("node1 holds all addresses", *patience, func() error {
		if away := t.away(c.floating()); len(away) > 0 {
			return fmt.Errorf("it lacks %v", away)
		}
		return nil
	})
	return t
}

// clientPort returns the switch's port behind which the clients of an address are.
func (t *trial) clientPort(addr netip.Addr) string {
	if slices.Contains(t.dns[:], addr) {
		return t.hostPort("pc")
	}
	return routerPort
}

// away returns those addresses that their clients do not send to node1.
func (t *trial) away(addrs []netip.Addr) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(addrs), func(addr netip.Addr) bool {
		return t.wire.holders(t.clientPort(addr))[addr] == "node1"
	})
}

// runAll sums the runs of the event.
func (t *trial) runAll() (sum outcome) {
	for range max(t.event.runs, 1) {
		o := t.run()
		sum.sent += o.sent
		sum.lost += o.lost
		sum.lostByHelped += o.lostByHelped
		sum.moves = max(sum.moves, o.moves)
	}
	return sum
}

func (t *trial) run() outcome {
	began := time.Now()
	repairAt := began.Add(cmp.Or(t.event.lasts, faultTime))
	end := repairAt.Add(*aftermath)

	repair := t.event.fault(t.cluster)
	time.Sleep(time.Until(repairAt))
	repair()
	time.Sleep(time.Until(end.Add(2 * timeout)))
	o := t.countRequests(began, end)

	// A longer quiet period must not hide the second move. The ingress address does not fail back.
	failsBack := slices.Concat(t.service[:], t.dns[:])
	for (t.event.harmless || t.event.failsOver) && len(t.away(failsBack)) > 0 && time.Since(end) < *patience {
		time.Sleep(time.Second)
	}
	o.moves = t.countMoves(began)
	return o
}

// countRequests also logs when, and for which clients, requests were lost.
func (t *trial) countRequests(began, end time.Time) (o outcome) {
	timeline := make([]int, end.Sub(began)/timelineStep+1)
	var details strings.Builder
	for _, c := range t.clients {
		results := slices.DeleteFunc(c.since(began), func(r result) bool { return !r.sent.Before(end) })
		failed := lost(results)
		o.sent += len(results)
		o.lost += len(failed)
		if strings.HasPrefix(c.name, t.event.helps) {
			o.lostByHelped += len(failed)
		}
		for _, r := range failed {
			timeline[r.sent.Sub(began)/timelineStep]++
		}
		if len(failed) > 0 {
			last := strings.ReplaceAll(failed[len(failed)-1].err.Error(), "\n", "; ")
			fmt.Fprintf(&details, "\n%s: %d, the last with %s", c.name, len(failed), last)
		}
	}
	t.T().Logf("lost in each %s from %s on: %v%s", timelineStep, began.Format("15:04:05.000"), timeline, &details)
	return o
}

// countMoves logs how the clients of each address were sent from node to node, and returns the highest count.
func (t *trial) countMoves(began time.Time) (most int) {
	for _, addr := range t.floating() {
		moves := t.wire.claims(t.clientPort(addr), began)[addr]
		if len(moves) > 0 && moves[0].node == "node1" {
			moves = moves[1:]
		}
		var steps []string
		for _, m := range moves {
			steps = append(steps, fmt.Sprintf("to %s after %.1f s", m.node, m.at.Sub(began).Seconds()))
		}
		if len(steps) > 0 {
			t.T().Logf("%s moved %s", addr, strings.Join(steps, ", "))
		}
		most = max(most, len(moves))
	}
	return most
}

func TestJudge(t *testing.T) {
	for name, c := range map[string]struct {
		event         event
		with, without outcome
		want          string
	}{
		"noise":           {with: outcome{lost: 1100}, without: outcome{lost: 1000}},
		"a cost":          {with: outcome{lost: 1150}, without: outcome{lost: 1000}, want: "the reactions lose more"},
		"a small cost":    {event: event{harmless: true}, with: outcome{lost: 11}, want: "the reactions lose more"},
		"a burst":         {event: event{harmless: true, runs: 5}, with: outcome{lost: 16}, want: "the reactions lose more"},
		"one move":        {event: event{harmless: true}, with: outcome{moves: 1}},
		"away and back":   {event: event{harmless: true}, with: outcome{moves: 2}, want: "an address moves twice"},
		"a real failover": {with: outcome{moves: 2}, without: outcome{lost: 100}},
		"no fault":        {want: "the fault has no effect"},
		"a control that reacts": {event: event{helps: "VIP"}, with: outcome{lostByHelped: 90},
			without: outcome{lost: 100, lostByHelped: 100}, want: "the reactions do not help"},
	} {
		if got := strings.Join(c.event.judge(c.with, c.without), "; "); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
