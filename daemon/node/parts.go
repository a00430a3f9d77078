package node

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"nodenet/api"
	"nodenet/gossip"
	"nodenet/internal/base/supervise"
	"nodenet/internal/health"
	"nodenet/internal/state"
)

// parts are the components and controllers of the daemon, each of which may panic without ending the others. It is
// safe for concurrent use once log and list are set.
type parts struct {
	log  *slog.Logger
	list []part // see Node.list

	registry health.Registry

	mu     sync.Mutex
	byName map[string]*supervise.Part
	behind map[string]progress // of the parts that have not applied the newest revision
}

// progress is since when a part has been behind at one revision.
type progress struct {
	applied uint64
	since   time.Time
}

// of returns the part with a name, a new one at the first call.
func (p *parts) of(name string) *supervise.Part {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.byName == nil {
		p.byName = map[string]*supervise.Part{}
	}
	if p.byName[name] == nil {
		p.byName[name] = supervise.New(name, p.log)
	}
	return p.byName[name]
}

// run runs a part under watch. One that cannot be started again leaves the
// others running without it.
func (p *parts) run(ctx context.Context, t part) (err error) {
	watch := p.of(t.name)
	if !t.once {
		return watch.Loop(ctx, t.run)
	}
	if !watch.Do(func() { err = t.run(ctx) }) {
		<-ctx.Done()
	}
	return err
}

// set hands a new state to each part. If one panics, the others still get it.
func (p *parts) set(in *input) {
	for _, t := range p.list {
		if t.set != nil {
			p.of(t.name).Do(func() { t.set(in) })
		}
	}
}

// applied returns the revision that all parts hold which report one.
func (p *parts) applied() uint64 {
	rev := uint64(math.MaxUint64)
	for _, t := range p.list {
		if t.applied != nil {
			rev = min(rev, t.applied())
		}
	}
	return rev
}

// wait returns once all parts that commands wait for hold a revision, or with ctx's error.
func (p *parts) wait(ctx context.Context, rev uint64) error {
	for _, t := range p.list {
		if t.wait == nil {
			continue
		}
		if err := t.wait(ctx, rev); err != nil {
			return err
		}
	}
	return nil
}

// handlers answer requests of other nodes.
func (p *parts) handlers() map[string]gossip.Handler {
	out := map[string]gossip.Handler{}
	for _, t := range p.list {
		if t.handlers == nil {
			continue
		}
		for method, h := range t.handlers() {
			out[method] = h
		}
	}
	return out
}

// reports returns what the parts publish, in the order of the list.
func (p *parts) reports(v *state.View) (lines []health.Report) {
	for _, t := range p.list {
		if t.status == nil {
			continue
		}
		if s, ok := t.status(v); ok {
			s.Name, s.Desired = cmp.Or(s.Name, t.name), v.Rev
			lines = append(lines, s)
		}
	}
	p.noteLag(lines, time.Now())
	return p.troubles(lines, v.Rev)
}

var lagging = health.Warning("lagging")

// noteLag gives a problem to each part that is behind without an error, and has applied nothing for a minute.
func (p *parts) noteLag(list []health.Report, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	behind := map[string]progress{}
	for i := range list {
		r := &list[i]
		if r.Applied >= r.Desired || r.Starting || r.Failed() {
			continue
		}
		last, known := p.behind[r.Name]
		if !known || last.applied != r.Applied {
			last = progress{r.Applied, now}
		}
		behind[r.Name] = last
		if now.Sub(last.since) >= time.Minute {
			r.Add(lagging, "", fmt.Sprintf("%s has been at revision %d for over a minute, so later changes are not in force",
				r.Name, r.Applied), "check the load and `journalctl -u nodenet`; restarting the daemon drops no packet")
		}
	}
	p.behind = behind
}

const fixPanic = "please report it with the stack in the daemon's log; if it comes back, restart the daemon"

// troubles marks the subsystems that panicked recently, and adds a line for each task
// that did.
func (p *parts) troubles(list []health.Report, rev uint64) []health.Report {
	p.mu.Lock()
	defer p.mu.Unlock()
	shown := len(list)
	for name, watch := range p.byName {
		text := watch.Trouble()
		if text == "" {
			continue
		}
		i := slices.IndexFunc(list[:shown], func(s health.Report) bool { return s.Name == name })
		if i < 0 {
			i, list = len(list), append(list, health.Report{Name: name, Desired: rev, Applied: rev})
		}
		list[i].Problems = append([]api.Problem{health.Panicked.Problem("", text, fixPanic)}, list[i].Problems...)
	}
	slices.SortFunc(list[shown:], func(a, b health.Report) int { return strings.Compare(a.Name, b.Name) })
	return list
}
