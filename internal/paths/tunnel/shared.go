package tunnel

import (
	"context"
	"time"

	"nodenet/internal/base/reconcile"
	"nodenet/internal/state"
)

// A fault that all nodes share makes no backend better than another: each node would only overload its own. A node
// whose paths are all bad cannot tell that from a fault of its own link, so it asks its peers about their other paths.

const (
	// recentTime is for how long a check, or a loss in it, says something about the present.
	recentTime = 5 * time.Second
	// undecidedTime is how long a lossy path stays in use while its node has not said whether it shares the fault.
	undecidedTime = 6 * time.Second
)

// losesProbes reports whether the path is lossy, or may soon be found so.
func (x *watched) losesProbes(now time.Time, stretch time.Duration) bool {
	return x.fault == lossy && x.failing() || now.Sub(x.lost) < stretch*recentTime
}

// census counts the nodes whose path is known and has a property, and those whose path lacks it. p.mu is held.
func (p *Prober) census(except state.NodeID, has func(*watched) bool) (with, without int) {
	nodes := map[state.NodeID]bool{}
	for k, x := range p.watched {
		known := x.fault != "" || time.Since(x.checked) < p.stretch()*recentTime
		if known && k.node != except {
			nodes[k.node] = nodes[k.node] || has(x)
		}
	}
	for _, yes := range nodes {
		if yes {
			with++
		}
	}
	return with, len(nodes) - with
}

// mostLoseProbes reports whether most paths do, and at least some number of them. p.mu is held.
func (p *Prober) mostLoseProbes(atLeast int, except state.NodeID) bool {
	now := time.Now()
	with, without := p.census(except, func(x *watched) bool { return x.losesProbes(now, p.stretch()) })
	return with >= atLeast && with > without
}

// compareLoss asks the node of a lossy path whether it shares the fault, if it may.
func (p *Prober) compareLoss(ctx context.Context, w *Way, x *watched, isNew bool) {
	p.mu.Lock()
	mayShare := x.fault == lossy && x.good == 0 && (x.shared || p.mostLoseProbes(2, ""))
	p.mu.Unlock()
	if !mayShare && !isNew { // the question also makes the other node check its end of a new fault
		return
	}
	answer, err := p.ask(ctx, w)
	if err != nil || !mayShare {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	x.compared = true
	x.shared = answer.Lossy
	reconcile.Wake(p.rewatch)
}

// faults returns why traffic should avoid some nodes.
func (p *Prober) faults() map[state.NodeID]state.PathVerdict {
	p.mu.Lock()
	defer p.mu.Unlock()
	with, without := p.census("", func(x *watched) bool { return x.fault == broken })
	allBroken := with >= 2 && without == 0
	widespread := p.mostLoseProbes(2, "")
	out := map[state.NodeID]state.PathVerdict{}
	for k, x := range p.watched {
		if x.fault == broken && allBroken {
			x.shared = true // its quiet period would only keep traffic from all alike
		}
		undecided := x.fault == lossy && widespread && !x.compared && time.Since(x.convicted) < undecidedTime
		if x.fault == "" || undecided || x.shared && (x.fault == lossy || !x.failing()) {
			continue
		}
		v := state.PathVerdict{Reason: "the path to " + p.ways[k].Name + " is " + string(x.fault), Failing: x.failing()}
		out[k.node] = v.Worse(out[k.node])
	}
	return out
}
