package nomad

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"nodenet/internal/base/backoff"
	"nodenet/internal/base/reconcile"
)

// session follows one run of the agent. The list and the events say which allocations are due,
// and one loop reads these and describes their endpoints.
type session struct {
	*Nomad
	client *client
	nodeID string
	wake   chan struct{}

	dueMu   sync.Mutex
	due     map[string]bool    // by allocation
	listed  map[string]summary // the last list, by allocation; replaced as a whole
	stopped map[string]bool    // allocations that are to stop, which is final. The list may not show it yet

	jobs map[string]*job // by allocation; only the loop uses it
}

// job is what was read of an allocation.
type job struct {
	*allocation // nil: it is gone
	regs        []registration
	again       bool // it has to be described once more
}

func newSession(n *Nomad, c *client, node string) *session {
	return &session{Nomad: n, client: c, nodeID: node, wake: make(chan struct{}, 1), due: map[string]bool{},
		stopped: map[string]bool{}, jobs: map[string]*job{}}
}

// run returns when the agent cannot be reached.
func (s *session) run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	start := func(ctx context.Context, loop func(context.Context)) {
		wg.Go(func() { _ = s.Part.Loop(ctx, func(ctx context.Context) error { loop(ctx); return nil }) })
	}
	start(ctx, s.keep)
	streams := map[string]context.CancelFunc{}
	for after := uint64(0); ctx.Err() == nil; {
		began := time.Now()
		list, index, err := s.client.allocations(ctx, s.nodeID, after)
		switch {
		case err != nil && statusOf(err) == 0:
			return err
		case err != nil:
			s.fault("list", fmt.Errorf("list allocations: %w", err))
			after = 0
			backoff.Sleep(ctx, s.pauses.poll)
			continue
		}
		namespaces := s.take(ctx, list, after == 0)
		s.fault("list", nil)
		for ns := range namespaces {
			if streams[ns] == nil {
				ctx, cancel := context.WithCancel(ctx)
				streams[ns] = cancel
				start(ctx, func(ctx context.Context) { s.listen(ctx, ns) })
			}
		}
		for ns, cancel := range streams {
			if !namespaces[ns] {
				cancel()
				delete(streams, ns)
			}
		}
		if index == after { // nothing is new, and Nomad may not have waited
			backoff.Sleep(ctx, s.pauses.poll-time.Since(began))
		}
		after = index
	}
	return nil
}

// take makes the allocations due that have changed, or all, and returns the namespaces that have any.
func (s *session) take(ctx context.Context, list []summary, all bool) (namespaces map[string]bool) {
	now, namespaces := map[string]summary{}, map[string]bool{}
	for _, a := range list {
		if !a.ended() {
			now[a.ID], namespaces[cmp.Or(a.Namespace, "default")] = a, true
		}
	}
	s.dueMu.Lock()
	was := s.listed
	s.listed = now
	maps.DeleteFunc(s.stopped, func(id string, _ bool) bool { _, ok := now[id]; return !ok })
	s.dueMu.Unlock()
	var changed []string
	for id, a := range now {
		if a == was[id] {
			continue
		}
		changed = append(changed, id)
		if a.stops() {
			s.stop(ctx, id)
		}
	}
	for id := range was {
		if _, ok := now[id]; !ok {
			changed = append(changed, id)
		}
	}
	s.makeDue(changed...)
	if all {
		s.makeAllDue()
	}
	return namespaces
}

// stop takes an allocation out of its services at once, because its signal follows within milliseconds.
func (s *session) stop(ctx context.Context, id string) {
	s.dueMu.Lock()
	s.stopped[id] = true
	s.dueMu.Unlock()
	_ = s.retire(ctx, id, waitsStops) // the loop does it again, and reports errors
}

func (s *session) isStopped(id string) bool {
	s.dueMu.Lock()
	defer s.dueMu.Unlock()
	return s.stopped[id]
}

// listen follows the events of a namespace. While there are none, its allocations are due at each attempt.
func (s *session) listen(ctx context.Context, namespace string) {
	request := "events of namespace " + namespace
	defer s.fault(request, nil)
	catchUp := func() {
		for id, a := range s.list() {
			if cmp.Or(a.Namespace, "default") == namespace {
				s.makeDue(id)
			}
		}
	}
	for {
		pause := s.pauses.look
		err := s.client.events(ctx, namespace, func() {
			pause = s.pauses.poll
			s.fault(request, nil)
			catchUp()
		}, func(e event) {
			if e.Service.NodeID == s.nodeID {
				s.makeDue(e.Service.AllocID)
			}
			if e.Allocation.NodeID == s.nodeID && e.Allocation.stops() {
				s.stop(ctx, e.Allocation.ID)
			}
		})
		if ctx.Err() != nil {
			return
		}
		s.fault(request, fmt.Errorf("%s: %w", request, err))
		catchUp()
		backoff.Sleep(ctx, pause)
	}
}

func (s *session) list() map[string]summary {
	s.dueMu.Lock()
	defer s.dueMu.Unlock()
	return s.listed
}

func (s *session) makeDue(ids ...string) {
	s.dueMu.Lock()
	defer s.dueMu.Unlock()
	for _, id := range ids {
		s.due[id] = true
	}
	reconcile.Wake(s.wake)
}

func (s *session) makeAllDue() {
	s.makeDue(slices.AppendSeq(slices.AppendSeq(s.noted(), maps.Keys(s.list())), maps.Keys(s.endpoints()))...)
}

// keep reads what is due and describes it, until ctx ends.
func (s *session) keep(ctx context.Context) {
	poll, all := time.NewTicker(s.pauses.poll), time.NewTicker(s.pauses.all)
	defer poll.Stop()
	defer all.Stop()
	due, failed := map[string]bool{}, map[string]bool{}
	for {
		polls := false
		select {
		case <-ctx.Done():
			return
		case <-all.C:
			s.makeAllDue()
			continue
		case <-poll.C:
			polls = true
		case <-s.wake:
		}
		s.dueMu.Lock()
		due, s.due = s.due, due
		s.dueMu.Unlock()
		if polls {
			maps.Copy(due, failed)
		}
		s.readAll(ctx, due, failed)
		for id, j := range s.jobs {
			if due[id] || polls && j.again {
				s.update(ctx, id, j)
			}
		}
		clear(due)
	}
}

// readAll reads the allocations that are due. Those that it cannot read move to failed.
func (s *session) readAll(ctx context.Context, due, failed map[string]bool) {
	var down error // after one such error, each further request would wait for its own
	for id := range due {
		err := down
		if err == nil {
			err = s.read(ctx, id)
		}
		switch {
		case err == nil:
			delete(failed, id)
			continue
		case statusOf(err) == http.StatusForbidden: // a token may be for some namespaces only
			delete(failed, id)
			delete(s.jobs, id)
			s.note(id, s.unreadable(id, err))
		default:
			down, failed[id] = err, true
		}
		delete(due, id)
	}
	if ctx.Err() != nil {
		return
	}
	if down != nil {
		s.fault("read", fmt.Errorf("read allocations: %w", down))
	} else if len(failed) == 0 {
		s.fault("read", nil)
	}
}

// unreadable is the note about an allocation that the token may not read; nil if it has no endpoint.
func (s *session) unreadable(id string, err error) error {
	e := s.endpoint(id)
	if e == nil {
		return nil
	}
	return fmt.Errorf("jobs of namespace %s: %w", e.Namespace, err)
}

// read asks the servers about an allocation. After an error, what was read before stays.
func (s *session) read(ctx context.Context, id string) (err error) {
	j := new(job)
	if old := s.jobs[id]; old != nil && old.allocation != nil && old.summary == s.list()[id] {
		j.allocation = old.allocation
	} else {
		j.allocation, err = s.client.allocation(ctx, id)
	}
	if err == nil && j.allocation != nil && !j.ended() && j.mayRegister() {
		j.regs, err = s.client.registrations(ctx, j.allocation)
	}
	if err == nil {
		s.jobs[id] = j
	}
	return err
}

// update describes an allocation with the newest results of its checks.
func (s *session) update(ctx context.Context, id string, j *job) {
	var results map[string]result
	var err error
	j.again = slices.ContainsFunc(j.regs, j.needsResults)
	if j.again {
		if results, err = s.client.results(ctx, id); err != nil {
			err = fmt.Errorf("read results of checks: %w", err)
		}
	}
	if err == nil {
		err = s.describe(ctx, id, j, results)
	}
	if ctx.Err() == nil {
		s.note(id, err)
	}
	j.again = j.again || err != nil
	if !j.again && (j.allocation == nil || j.ended()) {
		delete(s.jobs, id)
	}
}
