package ingress

import (
	"context"
	"fmt"
	"time"

	"nodenet/internal/base/backoff"
)

const (
	// roundEvery is the least time between two probes of a backend, for all routes together.
	roundEvery = 2 * time.Second
	// mostStrikes rounds in a row that speak against a backend eject it.
	mostStrikes = 3

	// An ejection lasts firstBackoff, and twice as long after each failed probe or relapse, up to mostBackoff.
	firstBackoff = 5 * time.Second
	mostBackoff  = 30 * time.Second
	relapseFor   = 5 * time.Minute // after a return

	// A probation risks a client's request. So it waits for probationPrice responses of the other backends, which
	// keeps the loss below 0.5 %. A route with little traffic gets one after probationWait.
	probationPrice = 200
	probationWait  = time.Hour
)

// suspicion is the state of a backend that is being probed, and is not ejected.
type suspicion struct {
	since   time.Time
	strikes int
	dialect dialect // of the request that raised it
}

// ejection is the state of a backend that is used only as a last resort.
type ejection struct {
	since        time.Time
	why          string
	passesProbes bool // so only a client's request can show that it has recovered
	responses    int  // outliers.responses at its start
}

// suspectIfOverdue begins to watch a backend, unless it was cleared a moment ago. The caller holds o.mu, as for all
// methods up to watch.
func (o *outliers) suspectIfOverdue(x *exchange, m *member) {
	if m.stopWatch != nil || !m.overdue() || time.Since(m.clearedAt) < roundEvery {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	m.stopWatch = cancel
	o.suspects[m] = &suspicion{since: time.Now(), dialect: x.dialect()}
	go o.watch(ctx, x.Server, m)
}

// endWatch ends a backend's suspicion or ejection.
func (o *outliers) endWatch(m *member) {
	if m.stopWatch != nil {
		m.stopWatch()
		m.stopWatch = nil
	}
	delete(o.suspects, m)
	delete(o.ejected, m)
}

// acquit gives a backend its share of the requests again.
func (o *outliers) acquit(m *member) {
	o.endWatch(m)
	m.silence = silence{}
	m.clearedAt = time.Now()
}

// acquitAfter ends a suspicion that a round has not confirmed. While probes are withheld, only requests can tell, so
// the next overdue ones raise it again at once.
func (o *outliers) acquitAfter(m *member, got finding) {
	o.acquit(m)
	if got.withheld {
		m.clearedAt = time.Time{}
	}
}

// control returns the backend that is most likely to respond to a probe; nil: all others are suspect.
func (o *outliers) control() (best *member) {
	for _, m := range o.members {
		if m.stopWatch == nil && (best == nil || m.respondedAt.After(best.respondedAt)) {
			best = m
		}
	}
	return best
}

// judgeSuspect takes the result of a suspect's probe.
func (o *outliers) judgeSuspect(s *Server, m *member, got finding) {
	suspect := o.suspects[m]
	t := o.tallies[m]
	if got.err == nil {
		m.late = false
	}
	var why string
	switch {
	case got.outlier():
		delete(o.tallies, m)
		why = fmt.Sprintf("it failed probes to which another backend responded: %.200s", got.err)
		if got.doubled {
			suspect.strikes++
		}
	case got.err != nil && suspect.strikes > 1 && t == nil: // one failure of the control does not outweigh that
		suspect.strikes--
		return
	case t == nil:
		o.tallies[m] = &tally{since: time.Now()}
		o.acquitAfter(m, got)
		return
	case !t.convicts(o.share(m)):
		o.acquitAfter(m, got)
		return
	case t.probation:
		why = "it did not respond to the first request after its last ejection"
	default:
		why = fmt.Sprintf("it responded to none of %d requests, while other backends responded to %d", t.missed, t.responses)
	}
	suspect.strikes = min(suspect.strikes+1, mostStrikes)
	switch {
	case suspect.strikes < mostStrikes:
	case o.withinBound(m):
		o.eject(s, m, &ejection{since: time.Now(), why: why, passesProbes: !got.outlier(), responses: o.responses})
	case !got.outlier(): // only further requests can clear it
		delete(o.tallies, m)
		o.acquit(m)
	}
}

func (o *outliers) eject(s *Server, m *member, e *ejection) {
	if o.dialect == (dialect{}) {
		o.dialect = o.suspects[m].dialect
	}
	delete(o.suspects, m)
	delete(o.tallies, m)
	o.ejected[m] = e
	if time.Since(m.returnedAt) < relapseFor {
		m.backoff = min(2*m.backoff, mostBackoff)
	} else {
		m.backoff = firstBackoff
	}
	s.metrics.ejections.WithLabelValues(o.subject).Inc()
	s.log.Warn("backend ejected", "route", o.route.key, "backend", m.addr, "why", e.why, "backoff", m.backoff)
}

// judgeEjected takes the result of an ejected backend's probe.
func (o *outliers) judgeEjected(s *Server, m *member, got finding) {
	e := o.ejected[m]
	recovered := got.err == nil && !e.passesProbes
	affordable := o.responses-e.responses >= probationPrice*len(o.ejected) || time.Since(e.since) >= probationWait
	if !recovered && (got.outlier() || !affordable) {
		m.backoff = min(2*m.backoff, mostBackoff)
		return
	}
	if !recovered {
		o.tallies[m] = &tally{since: time.Now(), probation: true}
	}
	o.acquit(m)
	m.returnedAt = time.Now()
	s.log.Info("backend returns from ejection", "route", o.route.key, "backend", m.addr, "probation", !recovered)
}

// watch probes a backend until it is acquitted or leaves the route, both of which end ctx.
func (o *outliers) watch(ctx context.Context, s *Server, m *member) {
	var got finding
	for {
		began := time.Now()
		got = o.examine(ctx, s, m, got)
		if !backoff.Sleep(ctx, o.judge(ctx, s, m, got, began)) {
			return
		}
	}
}

// judge takes the result of a round, and returns the pause before the next one.
func (o *outliers) judge(ctx context.Context, s *Server, m *member, got finding, began time.Time) time.Duration {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case ctx.Err() != nil:
	case o.ejected[m] != nil:
		o.judgeEjected(s, m, got)
	default:
		o.judgeSuspect(s, m, got)
	}
	if suspect := o.suspects[m]; suspect != nil && suspect.strikes < mostStrikes {
		return roundEvery - time.Since(began)
	}
	return max(m.backoff, firstBackoff)
}
