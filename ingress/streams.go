package ingress

import (
	"net/http"
	"net/netip"
	"sync"
)

// streams limits the requests in HTTP/2. A client needs some kilobytes to begin 100 of them on one connection, each
// with 32 KiB of compressed headers and a connection to a backend.
//
// One request of each connection is free, as in HTTP/1.1. Each further one costs a place, and so does every
// placeBytes of headers. A client gets no more places than it leaves to others, which is half of them at most: the
// "dynamic thresholds" by which switches share their buffers (Choudhury and Hahne, 1998).
type streams struct {
	mu     sync.Mutex
	left   int                  // places
	taken  map[netip.Prefix]int // by client
	hasOne map[string]bool      // connections whose free request runs, by RemoteAddr
}

const (
	placeBytes = 16 << 10
	// streamWindow is how much of an answer in gRPC may wait for its client. The default of net/http is 4 MiB.
	streamWindow = 128 << 10
	placeMemory  = 2 * streamWindow // about the most that a place takes
)

func newStreams(places int) *streams {
	return &streams{left: places, taken: map[netip.Prefix]int{}, hasOne: map[string]bool{}}
}

// begin returns the function that ends a request whose headers have a size, or nil if there is no place for it.
func (s *streams) begin(conn string, size int) (end func()) {
	client := siteOf(clientOf(conn))
	s.mu.Lock()
	defer s.mu.Unlock()
	cost, first := size/placeBytes, !s.hasOne[conn]
	if !first {
		cost++
	}
	if cost > 0 && s.taken[client]+cost > s.left-cost {
		return nil
	}
	s.hasOne[conn] = true
	s.add(client, cost)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.add(client, -cost); first {
			delete(s.hasOne, conn)
		}
	}
}

func (s *streams) add(client netip.Prefix, places int) {
	s.left -= places
	if s.taken[client] += places; s.taken[client] == 0 {
		delete(s.taken, client)
	}
}

// admit counts a request in HTTP/2 until its stream is closed, or resets the stream. The handler calls the result
// before it returns.
func (s *Server) admit(w http.ResponseWriter, r *http.Request, size int) (returns func()) {
	end := s.streams.begin(r.RemoteAddr, size)
	if end == nil {
		s.metrics.count("", http.StatusServiceUnavailable)
		panic(http.ErrAbortHandler) // an answer would keep the request in memory until the client reads it
	}
	return func() {
		r.Body.Close() // drops what has arrived of it
		//lint:ignore SA1019 the request's context ends before the answer is sent, for which net/http keeps the request
		closed := w.(http.CloseNotifier).CloseNotify()
		go func() { <-closed; end() }()
	}
}
