package ingress

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"nodenet/internal/health"
	"nodenet/spec"
)

const (
	mostHeld         = 4000 // requests of a node
	mostHeldPerRoute = 1000
	// redialEvery is how often a held request tries the backends, which may be listed before they listen.
	redialEvery = 250 * time.Millisecond
	// noticeWait is how long a workload's port may be closed before the table shows that it stops.
	noticeWait = 2 * time.Second
	// mostResends limits how often a held request is sent again after a backend has dropped it. It may be the cause.
	mostResends = 2
)

var (
	errNotReplaced = fmt.Errorf("%w: the container was not replaced in time", errNoBackend)
	errRouteEnded  = fmt.Errorf("%w: the route has ended", errNoBackend)
	errHoldsFull   = fmt.Errorf("%w: too many requests are held", errNoBackend)
	// errRerouted means that other rules apply to a request than those by which it was checked and rewritten.
	errRerouted = errors.New("the route has changed")
)

// waiting is the state of an exchange that is held, or may be. Those of healthy routes have none.
type waiting struct {
	table      *table // the newest that it has looked at
	place      string // the route under which holds counts it; empty: none
	held       bool   // it has waited for a replacement
	resends    int
	replayable bool           // the request is kept as the client sent it
	replay     bool           // it is to be routed again, by table
	paid       spec.RateLimit // that has counted it
}

// serveReplayable serves copies of a request, so that the rules of a changed route can be applied to the original.
func (x *exchange) serveReplayable(t *table, w http.ResponseWriter, r *http.Request) {
	x.wait = &waiting{replayable: true}
	for {
		try := *r
		try.Header = r.Header.Clone()
		x.serveRoute(t, w, &try)
		if !x.wait.replay {
			return
		}
		x.end()
		if x.cancel != nil {
			x.cancel(nil)
		}
		t = x.wait.table
		x.wait.replay, x.wait.paid = false, x.route.RateLimit
		*x = exchange{Server: x.Server, caller: x.caller, client: w, asked: x.asked, host: x.host, path: x.path,
			route: t.find(x.host, x.path), status: http.StatusOK, began: x.began, wait: x.wait}
		if _, refusal := t.routedPath(x.host, r.URL.Path); refusal != "" {
			x.status = http.StatusBadRequest
			http.Error(w, refusal, x.status)
			return
		}
	}
}

// replays asks serveReplayable for another turn, and reports whether there will be one.
func (x *exchange) replays() bool {
	x.wait.replay = x.wait.replayable
	return x.wait.replay
}

// follow moves the exchange to its route's version in a table, unless the request would have to be checked again.
// A request never moves to a less specific route.
func (x *exchange) follow(t *table) error {
	was, now := x.route, t.find(x.host, x.path)
	switch {
	case now == was:
		return nil
	case now == nil || !t.has(was):
		return errRouteEnded
	case !now.declaredAs(was), now.reservesMore(was), now.absentFor(x.host, x.path) != nil:
		return errRerouted
	}
	x.route = now
	if !x.admitted() { // the trusted clients or the sources have changed
		x.route = was
		return errRerouted
	}
	return nil
}

// hold is called when no backend is left to try, with the error of the last one. It returns nil when the backends are
// to be tried again.
func (x *exchange) hold(ctx context.Context, failure error) error {
	if x.route.ofAuth || x.wait == nil && !x.route.workloads && !x.route.holds(x.began) {
		return failure
	}
	x.wait = cmp.Or(x.wait, &waiting{})
	if !isDial(failure) && !errors.Is(failure, errNoBackend) {
		if x.wait.resends++; x.wait.resends > mostResends {
			return failure
		}
	}
	if err := x.awaitNotice(ctx, failure); err != nil {
		return err
	}
	x.wait.held = true
	left := min(time.Until(x.route.holdUntil), time.Until(x.began.Add(holdFor)))
	switch {
	case left <= 0:
		return errNotReplaced
	case len(x.route.backends) > 0:
		left = min(left, redialEvery)
	}
	if err := x.pause(ctx, left); err != nil {
		return err
	}
	return x.refresh()
}

// awaitNotice returns nil once the route holds requests. A stopping container closes its port a moment before that.
// A route that is failing anyway gets no such benefit of the doubt.
func (x *exchange) awaitNotice(ctx context.Context, failure error) error {
	for deadline := time.Now().Add(noticeWait); ; {
		if err := x.refresh(); err != nil {
			return err
		}
		left := time.Until(deadline)
		if x.wait.held || x.route.holds(time.Now()) {
			return nil
		}
		if left <= 0 || !x.route.workloads || x.route.outcome.streak.Load().lasts() {
			return failure
		}
		if err := x.pause(ctx, left); err != nil {
			return failure
		}
	}
}

// awaitRoute holds a request while its route is gone. It returns errRerouted when the route is back.
func (x *exchange) awaitRoute(ctx context.Context) error {
	for x.route.gone {
		if err := x.hold(ctx, errNotReplaced); err != nil {
			return err
		}
	}
	return errRerouted
}

// refresh follows the newest table.
func (x *exchange) refresh() error {
	x.wait.table = x.table.Load()
	return x.follow(x.wait.table)
}

// pause waits for a newer table, for a limited time.
func (x *exchange) pause(ctx context.Context, limit time.Duration) error {
	if x.wait.place == "" {
		if !x.holds.take(x.route.key) {
			return errHoldsFull
		}
		x.wait.place = x.route.key
	}
	x.end() // a drain of the last backend need not wait for it
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-x.wait.table.outdated:
	case <-timer.C:
	case <-x.stopping:
		return errNotReplaced
	case <-ctx.Done():
		return ctx.Err()
	}
	return nil
}

// release ends the hold of an exchange, if it has one.
func (x *exchange) release() {
	if x.wait != nil && x.wait.place != "" {
		x.holds.give(x.wait.place)
		x.wait.place = ""
	}
}

// holds counts the held requests. The zero value is ready for use.
type holds struct {
	mu      sync.Mutex
	total   int
	byRoute map[string]int
	full    string    // the last route for which there was no place
	fullAt  time.Time // and when
}

// take counts one more request of a route, unless a limit is reached.
func (h *holds) take(route string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.total >= mostHeld || h.byRoute[route] >= mostHeldPerRoute {
		h.full, h.fullAt = route, time.Now()
		return false
	}
	if h.byRoute == nil {
		h.byRoute = map[string]int{}
	}
	h.total++
	h.byRoute[route]++
	return true
}

func (h *holds) give(route string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.total--
	if h.byRoute[route]--; h.byRoute[route] == 0 {
		delete(h.byRoute, route)
	}
}

var holdsFull = health.Warning("ingress-hold-full")

// report warns for a minute after a request could not be held.
func (h *holds) report(st *health.Report) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.full != "" && time.Since(h.fullAt) < time.Minute {
		st.Add(holdsFull, h.full, "requests to "+h.full+" failed, because too many were waiting for its container",
			"run a second replica, and replace one at a time")
	}
}
