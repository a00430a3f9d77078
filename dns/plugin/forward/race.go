package forward

import (
	"cmp"
	"context"
	"slices"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
)

// race is one query that may wait for several upstreams at once. While the next
// upstream is asked, an answer of the one before still counts: it may only be slow
// for this name. The first good answer counts.
type race struct {
	f       *Forward
	q       *plugin.Query
	list    []*upstream // in the order to ask
	runs    []run       // of the first upstreams in the list
	results chan result // one of each run, at most
}

// run is one upstream that was asked.
type run struct {
	start      time.Time
	late, over bool
}

// race asks upstreams until one has a good answer. Without one it returns the
// bad answer of the last one in the list that gave any, or else the last error. t is the
// receive loop's attempt at the first upstream; nil: none.
func (f *Forward) race(ctx context.Context, q *plugin.Query, list []*upstream, t *attempt) (*wire.Msg, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r := &race{f: f, q: q, list: list, results: make(chan result, len(list))}
	defer r.countLate()
	var (
		bad    *wire.Msg
		badRun int
		last   error
	)
	timeout := time.NewTimer(r.first(ctx, t))
	defer timeout.Stop()
	for {
		select {
		case a := <-r.results:
			if a.err != nil && ctx.Err() != nil {
				return bad, a.err
			}
			r.finish(a)
			switch {
			case a.err != nil:
				last = a.err
			case !slices.Contains(f.failover, a.msg.Rcode):
				return a.msg, nil
			case a.run >= badRun:
				bad, badRun = a.msg, a.run
			}
			if slices.ContainsFunc(r.runs, func(n run) bool { return !n.over && !n.late }) {
				continue // the failure of a late upstream does not end the turn of the next one
			}
			if len(r.runs) < len(list) {
				timeout.Reset(r.next(ctx))
			} else if !slices.ContainsFunc(r.runs, func(n run) bool { return !n.over }) {
				return bad, last
			}
		case <-timeout.C:
			r.markLate()
			if len(r.runs) == len(list) && r.allDown() {
				return bad, cmp.Or(last, errNoAnswer)
			}
			timeout.Reset(r.next(ctx))
		case <-ctx.Done():
			return bad, cmp.Or(last, context.Cause(ctx))
		}
	}
}

// first asks the first upstream, or goes on from the attempt before. Like next,
// it returns how long to wait until the next step.
func (r *race) first(ctx context.Context, t *attempt) time.Duration {
	switch {
	case t == nil:
		return r.next(ctx)
	case t.msg != nil || t.err != nil:
		r.runs = append(r.runs, run{start: time.Now()})
		r.results <- result{msg: t.msg, err: t.err, known: true}
		return r.f.timeout()
	case t.pending != nil:
		r.runs = append(r.runs, run{start: t.start, late: true})
		go func() {
			select {
			case a := <-t.pending:
				r.results <- a
			case <-ctx.Done():
			}
		}()
		return r.next(ctx)
	}
	r.ask(ctx, t.tcp)
	if t.late { // it is asked along with the next one
		r.runs[0].late = true
		return r.next(ctx)
	}
	return r.patience(r.list[0])
}

// next asks the next upstream. After one that is down it asks one more at once.
func (r *race) next(ctx context.Context) (timeout time.Duration) {
	for len(r.runs) < len(r.list) {
		u := r.list[len(r.runs)]
		r.ask(ctx, false)
		timeout = max(timeout, r.patience(u))
		if !u.down.Load() {
			break
		}
	}
	return cmp.Or(timeout, r.patience(r.list[len(r.list)-1]))
}

func (r *race) patience(u *upstream) time.Duration { return r.f.patience(u, len(r.list) > 1) }

func (r *race) ask(ctx context.Context, tcp bool) {
	i, m := len(r.runs), upstreamQuery(r.q)
	u := r.list[i]
	tcp = tcp || r.f.forceTCP || r.q.TCP && !r.f.preferUDP
	r.runs = append(r.runs, run{start: time.Now()})
	go func() {
		msg, err := u.exchange(ctx, m, tcp)
		r.results <- result{msg: msg, err: err, run: i}
	}()
}

// finish takes note of an answer or an error.
func (r *race) finish(a result) {
	n, u := &r.runs[a.run], r.list[a.run]
	n.over = true
	if a.known {
		return
	}
	rcode := 0
	switch {
	case a.err == nil:
		rcode = a.msg.Rcode
		r.f.answered(u, rcode)
	case !n.late:
		r.f.failed(u)
	}
	r.f.metrics.count(u, rcode, a.err)
	r.record(a)
}

// markLate counts upstreams that are late as failing, each once.
func (r *race) markLate() {
	for i := range r.runs {
		if n := &r.runs[i]; !n.over && !n.late {
			n.late = true
			r.f.failed(r.list[i])
		}
	}
}

// allDown reports whether every upstream that has not answered is down.
func (r *race) allDown() bool {
	for i, n := range r.runs {
		if !n.over && !r.list[i].down.Load() {
			return false
		}
	}
	return true
}

// countLate records the upstreams that were late when the race ended.
func (r *race) countLate() {
	for i, n := range r.runs {
		if !n.over && n.late {
			r.f.metrics.count(r.list[i], 0, errNoAnswer)
			r.record(result{run: i, err: errNoAnswer})
		}
	}
}

func (r *race) record(a result) {
	if r.q.Trace == nil {
		return
	}
	step := plugin.Step{Plugin: "forward", Decision: "asked", Upstream: r.list[a.run].String(),
		Took: time.Since(r.runs[a.run].start)}
	if a.err != nil {
		step.Decision, step.Err = "no answer", a.err.Error()
	} else {
		step.Rcode = wire.RcodeToString[a.msg.Rcode]
	}
	r.q.Record(step)
}
