package ingress

import (
	"context"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"nodenet/internal/base/testhook"
)

// Envoy's outlier detection ejects a backend after five consecutive errors. Here that would not do: without a timeout a
// hang is no error, and one client can send five requests that no backend survives. So requests only raise a suspicion,
// and the ingress decides by evidence that no client controls:
//
//	fit ─ overdue or failed request ─► suspect ─ three strikes (eject.go) ─► ejected
//	 ▲                                    │                                     │
//	 └─── response, or a passed probe ────┴───── backoff, and a passed probe ───┘

const (
	// A backend is overdue when it has been silent for overdueFactor times its usual latency, and at least for
	// overdueAlone. With manyUnanswered requests, overdueMany is enough.
	overdueFactor  = 4
	overdueAlone   = time.Second
	overdueMany    = 25 * time.Millisecond
	manyUnanswered = 4
	// impatience is the time within which a client that gives up says nothing about the backend.
	impatience = 500 * time.Millisecond
)

// outliers compares the backends of one route, across plans. It is nil for a route with fewer than two. It is safe
// for concurrent use.
type outliers struct {
	mu        sync.Mutex
	route     *route // the newest version
	subject   string // the key of the declared route
	members   map[netip.AddrPort]*member
	suspects  map[*member]*suspicion
	ejected   map[*member]*ejection
	tallies   map[*member]*tally
	responses int     // of all members
	dialect   dialect // of the request that got the last one

	controlProbe *probe // the last one that was sent for comparison
}

// member is a backend of the route. outliers.mu guards it.
type member struct {
	backend
	group       int           // its index in Target.Backends
	usual       time.Duration // about the median time until a response; 0: there was none
	respondedAt time.Time
	silence     silence
	late        bool          // a round has passed since its last response to a request or probe
	clearedAt   time.Time     // when its last suspicion ended
	backoff     time.Duration // of its last ejection
	returnedAt  time.Time     // from it
	stopWatch   context.CancelFunc
}

// silence has the requests that a backend has got since it last responded. Those that failed or that their clients
// gave up stay: a hung backend would otherwise look idle.
type silence struct {
	requests int
	since    time.Time // the first of them began
	failed   bool      // one of them
}

// overdue reports whether the backend should have responded by now.
func (m *member) overdue() bool {
	if m.silence.requests == 0 {
		return false
	}
	patience := overdueAlone
	if m.silence.requests >= manyUnanswered {
		patience = overdueMany
	}
	return m.silence.failed || time.Since(m.silence.since) >= max(patience, overdueFactor*m.usual)
}

// update takes what a new plan may change. The address stays unwritten, since probes read it without the lock.
func (m *member) update(planned backend) {
	m.weight = planned.weight
	m.paths = planned.paths
	m.avoided = planned.avoided
}

// noteLatency moves the estimate by a fixed ratio, so that a few long polls weigh no more than other requests.
func (m *member) noteLatency(took time.Duration) {
	switch {
	case m.usual == 0:
		m.usual = min(took, overdueAlone)
	case took > m.usual:
		m.usual += m.usual/4 + 1
	default:
		m.usual -= m.usual / 5
	}
}

// newOutliers returns the state for a route that has its backends.
func newOutliers(r *route) *outliers {
	if len(r.backends) < 2 && r.spare == nil || testhook.NoReactions {
		return nil
	}
	o := &outliers{route: r, subject: r.key, members: map[netip.AddrPort]*member{},
		suspects: map[*member]*suspicion{}, ejected: map[*member]*ejection{}, tallies: map[*member]*tally{}}
	for i, group := 0, r; group != nil; i, group = i+1, group.spare {
		for _, b := range group.backends {
			if o.members[b.addr] == nil { // a later group may list a nearer backend again
				o.members[b.addr] = &member{backend: b, group: i}
			}
		}
	}
	return o
}

// inheritOutliers continues what is known of the backends that stay in their routes. Call it before requests see the
// table.
func (t *table) inheritOutliers(was *table) {
	for old := range was.routes() {
		heir := t.counterpart(old)
		if heir == old {
			continue
		}
		old.outliers.passTo(heir)
		if old.auth == nil {
			continue
		}
		if heir != nil {
			heir = heir.auth
		}
		old.auth.outliers.passTo(heir)
	}
}

// stopProbes ends all probing of the table's backends for good.
func (t *table) stopProbes() { new(table).inheritOutliers(t) }

// passTo replaces the fresh state of a route's next version, which is nil if the route has ended.
func (o *outliers) passTo(heir *route) {
	if o == nil {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	var next map[netip.AddrPort]*member
	if heir != nil && heir.outliers != nil {
		next = heir.outliers.members
		heir.outliers = o
		o.route = heir
	}
	for addr, m := range o.members {
		planned := next[addr]
		if planned == nil {
			o.endWatch(m)
			delete(o.tallies, m)
			continue
		}
		m.update(planned.backend)
		m.group = planned.group
		next[addr] = m
	}
	o.members = next
	o.enforceBound()
}

// rank returns that of a backend for a request, and begins to watch it if it is overdue.
func (o *outliers) rank(x *exchange, at netip.AddrPort) rank {
	if o == nil {
		return rank{}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	m := o.members[at]
	if m == nil {
		return rank{}
	}
	o.suspectIfOverdue(x, m)
	t := o.tallies[m]
	r := rank{unanswered: m.silence.requests, needsDraws: t.needsDraws()}
	switch suspect := o.suspects[m]; {
	case o.ejected[m] != nil:
		r.standing = standingEjected
	case suspect != nil && suspect.strikes == mostStrikes:
		r.standing = standingFailing
	case suspect != nil && suspect.strikes > 0:
		r.standing = standingSilent
	case t.failsProbation():
		r.standing = standingSilent
	case suspect != nil:
		r.standing = standingStalled
		r.late = m.late
	}
	return r
}

// attempt is a request at one backend. The zero value counts nothing.
type attempt struct {
	outliers *outliers
	member   *member
	began    time.Time
	drawn    bool // chance alone has chosen the backend
}

// begin counts a request as unanswered. It is free if no cookie, hash or earlier attempt limits its choice.
func (o *outliers) begin(at netip.AddrPort, free bool) attempt {
	if o == nil {
		return attempt{}
	}
	now := time.Now()
	o.mu.Lock()
	defer o.mu.Unlock()
	m := o.members[at]
	if m == nil {
		return attempt{}
	}
	if m.silence.requests == 0 {
		m.silence.since = now
	}
	m.silence.requests++
	a := attempt{outliers: o, member: m, began: now, drawn: free && len(o.suspects) == 0}
	for of, t := range o.tallies {
		t.countRequest(of, a)
	}
	return a
}

// attemptAnswered takes the status of the backend's response. A proxy in front of a hung application sends 502 or 504.
func (x *exchange) attemptAnswered(status int) {
	if isGatewayError(status) {
		x.attemptFailed(false)
	} else {
		x.attemptSucceeded()
	}
}

func isGatewayError(status int) bool {
	return status == http.StatusBadGateway || status == http.StatusGatewayTimeout
}

// attemptSucceeded clears the backend of any suspicion.
func (x *exchange) attemptSucceeded() {
	o := x.attempt.outliers
	m := x.attempt.member
	if o == nil {
		return
	}
	now, spoken := time.Now(), x.dialect()
	o.mu.Lock()
	defer o.mu.Unlock()
	o.responses++
	o.dialect = spoken
	m.respondedAt = now
	m.silence = silence{}
	m.late = false
	m.noteLatency(now.Sub(x.attempt.began))
	delete(o.tallies, m)
	for of, t := range o.tallies {
		t.countResponse(of, x.attempt)
	}
	if e := o.ejected[m]; e != nil {
		e.passesProbes = false // it was only slow, and needs no probation
	} else if o.suspects[m] != nil {
		o.acquit(m)
	}
}

// attemptFailed notes that the backend has not responded. abandoned means that the client stopped waiting.
func (x *exchange) attemptFailed(abandoned bool) {
	o := x.attempt.outliers
	m := x.attempt.member
	if o == nil || abandoned && time.Since(x.attempt.began) < impatience {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.members[m.addr] != m || m.respondedAt.After(x.attempt.began) || m.silence.requests == 0 {
		return
	}
	m.silence.failed = true
	if t := o.tallies[m]; t != nil {
		t.failed++
	}
	o.suspectIfOverdue(x, m)
}
