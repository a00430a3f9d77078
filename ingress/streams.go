package ingress

import (
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// streams limits the requests in HTTP/2. A client needs some kilobytes to begin 100 of them on one connection, each
// with 32 KiB of compressed headers and a connection to a backend.
//
// One request of each connection is free, as in HTTP/1.1. Each further one costs a place, and so does every
// placeBytes of headers. A client gets no more places than it leaves to others, which is half of them at most: the
// "dynamic thresholds" by which switches share their buffers (Choudhury and Hahne, 1998). Stalled streams give way
// to a client that has fewer places.
type streams struct {
	mu     sync.Mutex
	left   int                  // places
	taken  map[netip.Prefix]int // by client
	hasOne map[string]bool      // connections whose free request runs, by RemoteAddr

	displacing sync.Mutex // guards the following, and is taken before all other locks
	holders    []holder   // the next to be closed comes first
	listed     time.Time  // when holders were listed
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

// takenBy returns the places of a connection's client.
func (s *streams) takenBy(conn string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.taken[siteOf(clientOf(conn))]
}

// holder is a connection with stalled streams.
type holder struct {
	candidate
	places int // of such streams, on all connections of its client
}

// holdersOf returns those of some stalled connections that have places. The client with the most comes first.
func holdersOf(stalled []candidate) (list []holder) {
	now := time.Now()
	places := map[netip.Prefix]int{}
	for _, c := range stalled {
		if n := c.stalledPlaces(now); n > 0 {
			list = append(list, holder{c, n})
			places[c.site] += n
		}
	}
	for i, h := range list {
		if h.site.IsValid() {
			list[i].places = places[h.site]
		}
	}
	slices.SortStableFunc(list, func(a, b holder) int { return b.places - a.places })
	return list
}

// displace is streams.begin after a refusal. It closes connections with stalled streams until there is a place: the
// reset of a single stream would not get through a blocked socket.
func (s *Server) displace(conn string, size int) (end func()) {
	all := s.streams
	all.displacing.Lock()
	defer all.displacing.Unlock()
	if time.Since(all.listed) >= searchEvery { // refusals are cheap for a client
		all.holders = holdersOf(s.conns.stalled())
		all.listed = time.Now()
	}
	for end == nil && len(all.holders) > 0 && all.holders[0].places > all.takenBy(conn) {
		next := all.holders[0]
		all.holders = all.holders[1:]
		if next.stalledPlaces(time.Now()) > 0 {
			s.conns.drop([]candidate{next.candidate}, "the ingress ran out of HTTP/2 streams")
		}
		end = all.begin(conn, size)
	}
	return end
}

// admit counts a request in HTTP/2 until its stream is closed, or resets the stream. The handler calls the result
// before it returns.
func (s *Server) admit(w http.ResponseWriter, r *http.Request, size int) (returns func()) {
	end := s.streams.begin(r.RemoteAddr, size)
	if end == nil {
		end = s.displace(r.RemoteAddr, size)
	}
	if end == nil {
		s.metrics.count("", http.StatusServiceUnavailable)
		panic(http.ErrAbortHandler) // an answer would keep the request in memory until the client reads it
	}
	c := connOf(r).client
	c.addStream(r, &stream{size: size, end: end})
	return func() {
		r.Body.Close() // drops what has arrived of it
		//lint:ignore SA1019 the request's context ends before the answer is sent, for which net/http keeps the request
		closed := w.(http.CloseNotifier).CloseNotify()
		go func() { <-closed; c.endStream(r) }()
	}
}
