package forward

import (
	"sync/atomic"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin/packed"
	"nodenet/internal/base/uptime"
)

// edns is what is known about an upstream that may lack EDNS: old servers refuse
// such queries, and some home routers drop them. It is asked without then, for
// ednsRetest (RFC 6891 section 6.2.2). The zero value: nothing is known yet.
type edns struct {
	works   atomic.Bool
	lacking atomic.Int64 // uptime.Stamp of when that was found; 0: it was not
}

const ednsRetest = time.Hour

func (e *edns) lacks() bool {
	at := e.lacking.Load()
	return at != 0 && time.Duration(uptime.Stamp(time.Now())-at) < ednsRetest
}

func (e *edns) noteLack() { e.lacking.Store(uptime.Stamp(time.Now())) }

// learn takes note of an answer; asked tells whether the query had an OPT record.
func (e *edns) learn(answer *answerInfo, asked bool) {
	switch {
	case answer.options != nil:
		if !e.works.Load() {
			e.works.Store(true)
			e.lacking.Store(0)
		}
	case !asked && !e.works.Load() && !e.lacks():
		e.noteLack()
	}
}

// refused reports whether an answer to a query may be due to the OPT record in it.
func refused(m, r *wire.Msg) bool {
	return (r.Rcode == wire.RcodeFormatError || r.Rcode == wire.RcodeNotImplemented) && m.IsEdns0() != nil &&
		r.IsEdns0() == nil
}

// withoutEDNS returns a copy of a query without its OPT record.
func withoutEDNS(m *wire.Msg) *wire.Msg {
	c := *m
	c.Extra = nil
	return &c
}

// hasOPT reports whether a packed query has a record beside its question.
func hasOPT(query []byte) bool { return query[11] != 0 }

// cutOPT is withoutEDNS for a packed query. The original stays as it is.
func cutOPT(query []byte) []byte {
	end := packed.NameEnd(query, packed.HeaderLen) + 4
	b := append(make([]byte, 0, end), query[:end]...)
	b[11] = 0
	return b
}
