package forward

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/batch"
	"nodenet/dns/plugin"
	"nodenet/dns/plugin/packed"
)

// A plain question that the cache does not hold is sent on by the receive loop,
// and its client answered by the loop that reads from the upstream: no
// goroutine, timer or unpacked message is made for it. Anything but a plain
// answer, such as an error, a failure or a truncated one, goes to the chain
// together with the question (attempt), so that it goes on from there and does not
// ask again. A query to a DoT upstream differs only in its goroutine: see overTLS.

// relayed is a question of a receive loop that waits for an answer.
type relayed struct {
	f      *Forward
	ctx    context.Context // of the socket that it came to
	q      *packed.Question
	client plugin.Client
	up     *upstream
	start  time.Time
	late   time.Time // the upstream is in doubt from then on; zero: it already is
	until  time.Time // the chain takes over

	pending chan result // see overTLS; nil: UDP
}

// Forwards implements plugin.Relay.
func (f *Forward) Forwards(name string) bool {
	return f.zones.Match(name) != "" && f.except.Match(name) == ""
}

// Relay sends on a question that belongs to the client. out has the sockets that the
// caller flushes. False: only Serve can do it.
func (f *Forward) Relay(ctx context.Context, q *packed.Question, now time.Time, c plugin.Client,
	out *batch.Flushes) bool {
	if f.forceTCP || q.Msg[2]&0x01 == 0 || len(q.Msg) > maxQuery-packed.OPTLen-maxCookie || !f.Forwards(q.Name) {
		return false
	}
	up, more := f.pick()
	if up == nil || f.starting.Load() > 0 || up.stub && isMulticast(q.Name, q.Type) {
		return false
	}
	if f.inflight.Add(1) > f.concurrent {
		f.inflight.Add(-1)
		return false // the chain refuses it
	}
	r := &relayed{f: f, ctx: ctx, q: q, client: c, up: up, start: now, late: now.Add(f.patience(up, more))}
	if up.dot != nil {
		go r.overTLS(up.passOn(q))
		return true
	}
	if r.until = r.late; !more {
		r.until = now.Add(f.timeout())
	}
	k := queryKey{name: q.Name, qtype: q.Type, class: wire.ClassINET, do: q.DO, cd: q.CD, rd: true}
	_, s, err := up.ask(k, r, up.socketIn(*out), now, func() ([]byte, error) { return up.passOn(q), nil })
	if err != nil {
		f.inflight.Add(-1)
		return false
	}
	if s != nil {
		out.Add(s)
	}
	return true
}

// socketIn returns the socket to the upstream that was used last, or nil.
func (u *upstream) socketIn(used batch.Flushes) *socket {
	for _, f := range slices.Backward(used) {
		if s, ok := f.(*socket); ok && s.up == u {
			return s
		}
	}
	return nil
}

// pick returns the upstream that a query goes to first and whether there are
// others; nil: the chain has to look.
func (f *Forward) pick() (u *upstream, more bool) {
	all := *f.upstreams.Load()
	first := f.start(len(all))
	for i := range all {
		u := all[(first+i)%len(all)]
		switch {
		case u.looping.Load() || u.down.Load() || f.isOwn(u.addr):
		case u.doh != nil || f.failing(u) || u.returns.Load():
			return nil, false
		default:
			return u, len(all) > 1
		}
	}
	return nil, false
}

// passOn is upstreamQuery in packed form.
func (u *upstream) passOn(q *packed.Question) []byte {
	b := make([]byte, 0, q.End+4+packed.OPTLen+maxCookie)
	b = append(b, 0, 0, 0x01, q.Msg[3]&0x10|0x20, 0, 1, 0, 0, 0, 0, 0, 1) // RD; CD, AD
	b = append(b, q.Msg[packed.HeaderLen:q.End+4]...)
	if u.edns.lacks() {
		b[11] = 0
		return b
	}
	b = append(b, 0, 0, byte(wire.TypeOPT), byte(packed.Bufsize>>8), byte(packed.Bufsize&0xFF), 0, 0, 0, 0, 0, 0)
	if q.DO {
		b[len(b)-4] = 0x80
	}
	if u.secure { // cookies protect only UDP
		return b
	}
	return u.cookies.put(b, 0)
}

// expired implements waiter.
func (r *relayed) expired(now time.Time) bool {
	if !r.late.IsZero() && now.After(r.late) {
		r.late = time.Time{}
		r.f.failed(r.up)
	}
	return now.After(r.until) || r.late.IsZero() && r.up.down.Load() || r.ctx.Err() != nil
}

// answered implements waiter.
func (r *relayed) answered(a *arrival) {
	f := r.f
	f.inflight.Add(-1)
	defer func() {
		if e := recover(); e != nil {
			f.env.Panicked("answer for "+r.q.Name, e)
			r.client.Chain(r.ctx)
		}
	}()
	t := &attempt{by: f, up: r.up, name: r.q.Name, qtype: r.q.Type, start: r.start}
	switch {
	case errors.Is(a.err, errNoAnswer):
		t.late = true
		t.pending = r.pending
	case a.err != nil:
		f.failed(r.up)
		f.metrics.count(r.up, 0, a.err)
		t.err = a.err
	case a.info.truncated:
		t.tcp = true
	case f.isPlain(&a.info) && f.rebind.passes(r.q.Name, a) && (!r.up.stub || !mayHaveHostLoopback(a)) && r.reply(a):
		return
	default:
		t.msg = unpacked(a.msg)
		switch t.msg.Rcode {
		case wire.RcodeBadCookie, wire.RcodeFormatError, wire.RcodeNotImplemented:
			t = nil // the chain asks again
		default:
			f.answered(r.up, t.msg.Rcode)
			f.metrics.count(r.up, t.msg.Rcode, nil)
		}
	}
	ctx := r.ctx
	if t != nil {
		ctx = context.WithValue(ctx, attemptKey{}, t)
	}
	r.client.Chain(ctx)
}

// isPlain reports whether an answer is for the client, without a look at the
// next upstream or directive.
func (f *Forward) isPlain(info *answerInfo) bool {
	rcode := int(info.rcode)
	return info.regular && (rcode == wire.RcodeSuccess || rcode == wire.RcodeNameError) &&
		!slices.Contains(f.failover, rcode) && !slices.Contains(f.next, rcode) &&
		!(f.nextNodata && rcode == wire.RcodeSuccess && info.counts[0] == 0)
}

// reply hands an answer to the cache and the client. False: it is not for the
// client in this form.
func (r *relayed) reply(a *arrival) bool {
	if a.answer == nil { // the first client with this question
		p := &packed.Answer{Counts: a.info.counts}
		if !p.Cut(a.msg, a.info.start, a.info.end) {
			return false
		}
		if r.f.cache != nil {
			r.f.cache.Keep(r.q, p, a.now)
		}
		a.answer = p
	}
	if !r.client.Reply(a.answer, a.now, a.out) {
		return false
	}
	r.f.answered(r.up, int(a.info.rcode))
	r.f.metrics.count(r.up, int(a.info.rcode), nil)
	return true
}

// attempt is what the receive loop has done for a question before the chain gets it.
type attempt struct {
	name  string
	qtype uint16
	by    *Forward
	up    *upstream
	msg   *wire.Msg // nil: none
	err   error
	tcp   bool // the answer over UDP was truncated
	late  bool // no answer yet
	used  atomic.Bool
	start time.Time // of the question

	pending <-chan result // of a late query over TLS. Over UDP the chain joins it by asking again.
}

type attemptKey struct{}
