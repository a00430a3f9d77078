package forward

import (
	"context"
	"errors"
	"time"

	"nodenet/dns/batch"
)

// overTLS relays a query to a DoT upstream. It runs in a goroutine of its own, because a connection may block.
// When the upstream is late the chain takes over, and gets the result through r.pending.
func (r *relayed) overTLS(query []byte) {
	ctx, cancel := context.WithDeadline(r.ctx, r.start.Add(r.f.timeout()))
	defer cancel()
	r.pending = make(chan result, 1)
	late := time.AfterFunc(time.Until(r.late), func() {
		r.f.failed(r.up)
		r.answered(&arrival{err: errNoAnswer})
	})
	a := r.up.arrivalOverTLS(ctx, query)
	if !late.Stop() {
		(&caller{done: r.pending}).answered(a)
		return
	}
	if r.ctx.Err() != nil { // the socket has closed, which is no failure of the upstream
		a.err = errNoAnswer
	}
	r.answered(a)
	a.out.Flush()
}

// arrivalOverTLS sends a packed query, and returns its response or error.
func (u *upstream) arrivalOverTLS(ctx context.Context, query []byte) *arrival {
	start := time.Now()
	a := &arrival{out: new(batch.Flushes)}
	a.msg, a.err = u.dot.roundTrip(ctx, query)
	if a.err != nil {
		return a
	}
	a.now = time.Now()
	a.info = parseAnswer(a.msg)
	if !a.info.regular && !unpacks(a.msg) {
		a.err = u.dot.failure(errors.New("the response is malformed"))
	}
	u.measure(a.now.Sub(start), a.err)
	return a
}
