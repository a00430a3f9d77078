package tunnel

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"nodenet/internal/base/backoff"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/paths"
	"nodenet/internal/state"
)

// The watch decides within seconds whether traffic should avoid a path. It does not wait for the diagnosis of a try,
// and has no timer while no path needs it.
const (
	watchEvery   = time.Second     // a path in use
	faultEvery   = 2 * time.Second // a lossy one
	meteredEvery = time.Minute     // a metered one with a fault
	burstPause   = 500 * time.Millisecond

	// stretchWays is for how many paths each of these intervals is added once more. Many nodes may watch the same one.
	stretchWays = 32
	// maxChecks bounds the paths that are checked at the same time. At most maxBusy begin together.
	maxChecks = maxBusy + maxBad

	// lateSlack is the slack from which this node's own checks do not count.
	lateSlack = 4 * answerTime
)

// BusyTime is for how long after its last packet a path counts as in use.
const BusyTime = time.Minute

// Use says what the paths are needed for.
type Use struct {
	// Services is set if the cluster has any. Paths with traffic are watched then.
	Services bool
	// Candidates are the nodes that may get a floating IP, a BGP route or a cloud address. They watch their paths to
	// each other even without traffic, so that a faulty one is known before it is elected.
	Candidates map[state.NodeID]bool
}

// watched is the state of one path in the watch.
type watched struct {
	verdict
	checked time.Time     // when the last check began
	rtt     time.Duration // the last one that a try measured
	running bool
	alerted bool // a try has lost a probe, or the other node has
	busy    bool // it has carried traffic lately
	standby bool // it joins two candidates
	metered bool
}

// dueAt returns when to check the path; false: it needs no check.
func (x *watched) dueAt(stretch time.Duration) (time.Time, bool) {
	var interval time.Duration
	switch {
	case x.fault != "" && x.metered:
		interval = meteredEvery
	case x.fault == broken: // it may take more than half of a service, so its end must show soon
		interval = watchEvery
	case x.fault != "":
		interval = faultEvery
	case x.alerted, !x.metered && (x.busy || x.standby || x.suspect()):
		interval = min(watchEvery*time.Duration(1+x.excuses), calm)
	default:
		return time.Time{}, false
	}
	// Checks begin on beats, a little after them.
	return x.checked.Add(stretch*interval - watchEvery/2), true
}

// stretch is the factor of the watch's intervals. p.mu is held.
func (p *Prober) stretch() time.Duration { return time.Duration(1 + len(p.ways)/stretchWays) }

// SetUse replaces the use of the paths.
func (p *Prober) SetUse(u Use) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.use = u
	p.followWays()
}

// followWays gives each path to a live node its state. A dead node's verdict ends: the membership withdraws its
// backends, and must be able to return them at once. p.mu is held.
func (p *Prober) followWays() {
	maps.DeleteFunc(p.watched, func(k key, _ *watched) bool { w := p.ways[k]; return !w.watchable() })
	var standby []Way
	for k, w := range p.ways {
		if !w.watchable() {
			continue
		}
		if p.watched[k] == nil {
			p.watched[k] = &watched{verdict: verdict{since: time.Now()}, metered: p.metered(&w)}
		}
		p.watched[k].standby = false
		if p.use.Candidates[p.o.Self] && p.use.Candidates[w.Node] {
			standby = append(standby, w)
		}
	}
	slices.SortFunc(standby, p.inTurn)
	for _, w := range standby[:min(len(standby), maxBusy)] {
		p.watched[w.key()].standby = true
	}
	reconcile.Wake(p.rewatch)
}

func (p *Prober) metered(w *Way) bool { return w.Encrypted && p.o.Metered(w.Node) }

// noteTraffic finds out which paths are in use, as part of a round.
func (p *Prober) noteTraffic(tunnels func() map[state.NodeID]bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	// The kernel counts nothing for a plain route. So all are in use while this node forwards any packets.
	forwards := sync.OnceValue(func() bool {
		if packets := p.wire.forwarded(); packets != p.forwarding.packets {
			p.forwarding = forwarding{packets: packets, grown: time.Now()}
		}
		return time.Since(p.forwarding.grown) < BusyTime
	})
	changed := false
	for k, x := range p.watched {
		w := p.ways[k]
		busy := p.use.Services && (w.Port == 0 && forwards() || w.Port != 0 && tunnels()[w.Node])
		metered := p.metered(&w)
		changed = changed || busy != x.busy || metered != x.metered
		x.busy = busy
		x.metered = metered
	}
	if changed {
		reconcile.Wake(p.rewatch)
	}
}

// alert has a path checked soon, unless it is metered and idle.
func (p *Prober) alert(k key) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if x := p.watched[k]; x != nil && x.fault == "" && (x.busy || !x.metered) {
		x.alerted = true
		reconcile.Wake(p.rewatch)
	}
}

// watch checks the paths that need it and publishes their faults, until ctx ends.
func (p *Prober) watch(ctx context.Context) {
	var checks sync.WaitGroup
	defer checks.Wait()
	for {
		var beat <-chan time.Time
		p.o.Part.Do(func() {
			due, more := p.dueChecks()
			for w, x := range due {
				checks.Go(func() { p.investigate(ctx, w, x) })
			}
			if more {
				beat = reconcile.Check(watchEvery)
			}
			if faults := p.faults(); !maps.Equal(faults, p.published) {
				p.published = faults
				p.o.Faults(faults)
			}
		})
		select {
		case <-ctx.Done():
			return
		case <-p.rewatch:
		case <-beat:
		}
	}
}

// dueChecks marks the paths to check now as running, and reports whether any will need a check later.
func (p *Prober) dueChecks() (due map[*Way]*watched, more bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	var keys []key
	free := maxChecks
	for k, x := range p.watched {
		at, wanted := x.dueAt(p.stretch())
		more = more || wanted || x.running
		if x.running {
			free--
		} else if wanted && !now.Before(at) {
			keys = append(keys, k)
		}
	}
	slices.SortFunc(keys, func(a, b key) int {
		return cmp.Or(p.watched[a].checked.Compare(p.watched[b].checked), p.inTurn(p.ways[a], p.ways[b]))
	})
	due = map[*Way]*watched{}
	for _, k := range keys[:max(0, min(len(keys), maxBusy, free))] {
		w := p.ways[k]
		x := p.watched[k]
		x.running = true
		due[&w] = x
	}
	return due, more
}

// investigate checks a path until it is found good or faulty.
func (p *Prober) investigate(ctx context.Context, w *Way, x *watched) {
	p.o.Part.Do(func() {
		for probes := shortBurst; !p.tooLate(); {
			o := p.observe(ctx, w, x, probes)
			if ctx.Err() != nil || p.tooLate() {
				return
			}
			again, stretch := p.judge(ctx, w, x, o)
			pause := (stretch - 1) * watchEvery
			probes = shortBurst
			if !o.silent() {
				pause += burstPause
				probes = longBurst
			}
			if !again || !backoff.Sleep(ctx, pause) {
				return
			}
		}
	})
	p.mu.Lock()
	defer p.mu.Unlock()
	x.running = false
}

// tooLate reports whether this node is too short of CPU to judge a path. Gaps in a burst and the responses of a kernel
// do not depend on its own timing, so a check bears more than a try.
func (p *Prober) tooLate() bool { return p.o.Slack != nil && p.o.Slack() > lateSlack }

// observe runs one check of a path.
func (p *Prober) observe(ctx context.Context, w *Way, x *watched, probes int) observation {
	p.mu.Lock()
	x.checked = time.Now()
	x.alerted = false
	faulty := x.fault != ""
	answered := x.answered
	if f := p.found[w.key()]; f != nil && f.rtt > 0 {
		x.rtt = f.rtt
	}
	rtt := cmp.Or(x.rtt, answerTime)
	p.mu.Unlock()
	if faulty {
		return p.recheck(ctx, w, newBurst(w, faultBurst, rtt))
	}
	return p.check(ctx, w, newBurst(w, probes, rtt), answered)
}

// judge adds an observation to the verdict, and reports whether another check should follow.
func (p *Prober) judge(ctx context.Context, w *Way, x *watched, o observation) (again bool, stretch time.Duration) {
	p.mu.Lock()
	stretch = p.stretch()
	was := x.fault
	failed := x.failing()
	if p.watched[w.key()] == x { // or the path has changed meanwhile
		again = x.observe(w, o, stretch, time.Now())
	}
	is := x.fault
	changed := is != was || failed != x.failing()
	p.mu.Unlock()
	if changed {
		reconcile.Wake(p.rewatch)
	}
	switch is {
	case was:
	case "":
		p.o.Log.Info("path is used again", "peer", w.Name)
	default:
		p.o.Log.Warn("path is faulty", "peer", w.Name, "fault", is)
	}
	p.compareLoss(ctx, w, x, was == "" && is != "")
	return again, stretch
}

// AnyBroken reports whether a path is avoided because nothing passes.
func (p *Prober) AnyBroken() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, x := range p.watched {
		if x.fault == broken {
			return true
		}
	}
	return false
}

// problem is what people are told of a path: the diagnosis of its tries, or else the verdict. p.mu is held.
func (p *Prober) problem(k key) Problem {
	diagnosed, x := p.found[k].problem(), p.watched[k]
	switch {
	case diagnosed.What != "" || x == nil || !x.failing():
		return diagnosed
	case x.fault == lossy:
		return Problem{fmt.Sprintf("more than %d %% of the packets to it or from it are lost", paths.LossyPercent), fixLoss}
	}
	return Problem{"no response to probes", "check the links and the firewalls of both nodes and in between"}
}

// recoveredSince reports whether a fault of a path has ended after some time.
func (p *Prober) recoveredSince(k key, t time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	x := p.watched[k]
	return x != nil && x.cleared.After(t)
}
