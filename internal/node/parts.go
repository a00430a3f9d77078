package node

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"nodenet/api"
	"nodenet/internal/base/supervise"
)

// parts are the components and tasks of the daemon, each of which may panic
// without ending the others. The zero value is ready once log is set; it is
// safe for concurrent use.
type parts struct {
	log *slog.Logger

	mu     sync.Mutex
	byName map[string]*supervise.Part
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

// task is one long-running part of the daemon.
type task struct {
	name string
	run  func(context.Context) error
	once bool // run starts its own loop again, and must not be called twice
}

// run runs a task under watch. One that cannot be started again leaves the
// others running without it.
func (p *parts) run(ctx context.Context, t task) (err error) {
	part := p.of(t.name)
	if !t.once {
		return part.Loop(ctx, t.run)
	}
	if !part.Do(func() { err = t.run(ctx) }) {
		<-ctx.Done()
	}
	return err
}

const fixPanic = "please report it with the stack in the daemon's log; if it comes back, restart the daemon"

// troubles marks the subsystems that panicked recently, and adds a line for each task
// that did.
func (p *parts) troubles(list []api.SubsystemStatus, rev uint64) []api.SubsystemStatus {
	p.mu.Lock()
	defer p.mu.Unlock()
	shown := len(list)
	for name, part := range p.byName {
		text := part.Trouble()
		if text == "" {
			continue
		}
		i := slices.IndexFunc(list[:shown], func(s api.SubsystemStatus) bool { return s.Name == name })
		if i < 0 {
			list = append(list, api.SubsystemStatus{Name: name, Desired: rev, Applied: rev, Error: text, Fix: fixPanic})
			continue
		}
		if list[i].Error != "" {
			text = fmt.Sprintf("%s; %s", text, list[i].Error)
		}
		list[i].OK, list[i].Error, list[i].Fix = false, text, cmp.Or(list[i].Fix, fixPanic)
	}
	slices.SortFunc(list[shown:], func(a, b api.SubsystemStatus) int { return strings.Compare(a.Name, b.Name) })
	return list
}
