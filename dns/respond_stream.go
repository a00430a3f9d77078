package dns

import (
	"context"
	"math/rand/v2"
	"net/netip"
	"sync"

	"nodenet/dns/plugin/packed"
)

// streamResponder is a responder with room for its response. It is too large to keep one for each connection.
type streamResponder struct {
	responder
	room [defaultBufsize]byte
}

var streamResponders = sync.Pool{New: func() any {
	return &streamResponder{responder: responder{Writer: packed.Writer{Stream: true, Turn: rand.Uint64() | 1}}}
}}

// appendPacked appends the response to a plain query over TCP, TLS or HTTPS. It appends nothing if the chain has to
// answer. Unlike UDP, that includes all cache misses: they go upstream over TCP, which no relay does.
func (s *Server) appendPacked(ctx context.Context, out []byte, t *table, query []byte, from netip.AddrPort) (
	result []byte,
) {
	if isMasqueraded(ctx) {
		return out
	}
	defer func() {
		if e := recover(); e != nil {
			s.panicked("dns responder", e)
			result = out
		}
	}()
	r := streamResponders.Get().(*streamResponder)
	defer streamResponders.Put(r)
	r.begin(s)
	r.Client = from.Addr().WithZone("")
	n := r.respond(t, query, r.room[:])
	if n > 0 {
		s.metrics.observeStream(&r.responder, from.Port())
	}
	return append(out, r.room[:n]...)
}
