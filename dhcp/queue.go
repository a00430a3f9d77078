package dhcp

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxClients bounds how many clients are served at once. Most of them wait for the same flush of the disk.
	maxClients = 4096
	// backlog is how many more requests of one client wait. Others are dropped, and their clients ask again.
	backlog = 8
	// linger is how long a goroutine waits for another client. A new one would have to grow its stack.
	linger = time.Second
)

// queues serves each client in a goroutine of its own. Its messages stay in order, and a client that waits for the
// disk or for a probe delays no other one. The zero value drops all requests until start.
type queues struct {
	running sync.WaitGroup

	mu      sync.Mutex
	serve   func(request)
	waiting map[string][]request // by hardware address; it has each client that is being served
	idle    chan firstRequest    // to the goroutines that linger
}

// firstRequest is that of a client that no goroutine serves yet.
type firstRequest struct {
	request
	client string
}

// start has requests served until stop.
func (q *queues) start(serve func(request)) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.serve, q.waiting = serve, map[string][]request{}
	q.idle = make(chan firstRequest)
}

// stop drops the waiting requests, and returns when the others are served.
func (q *queues) stop() {
	q.mu.Lock()
	if q.serve != nil {
		close(q.idle)
	}
	q.serve, q.waiting = nil, nil
	q.mu.Unlock()
	q.running.Wait()
}

// add reports whether there is room for a request.
func (q *queues) add(r request, client string) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	list, busy := q.waiting[client]
	switch serve, idle := q.serve, q.idle; {
	case serve == nil || len(list) == backlog || !busy && len(q.waiting) == maxClients:
		return false
	case busy:
		q.waiting[client] = append(list, r)
	default:
		q.waiting[client] = nil
		first := firstRequest{r, client}
		select {
		case idle <- first:
		default:
			q.running.Go(func() { q.serveClients(first, idle, serve) })
		}
	}
	return true
}

// serveClients serves one client after another, until none comes.
func (q *queues) serveClients(first firstRequest, idle <-chan firstRequest, serve func(request)) {
	timer := time.NewTimer(linger)
	defer timer.Stop()
	for open := true; open; {
		for r, more := first.request, true; more; r, more = q.next(first.client) {
			serve(r)
		}
		timer.Reset(linger)
		select {
		case first, open = <-idle:
		case <-timer.C:
			return
		}
	}
}

func (q *queues) next(client string) (request, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	list := q.waiting[client]
	if len(list) == 0 {
		delete(q.waiting, client)
		return request{}, false
	}
	q.waiting[client] = list[1:]
	return list[0], true
}

// enqueue has a request served after the earlier ones of its client.
func (s *Server) enqueue(r request, client []byte) bool { return s.queues.add(r, string(client)) }

// work serves a request. One that causes a panic fails alone.
func (s *Server) work(ctx context.Context, r request) {
	if !s.opt.Part.Do(func() { s.serve(ctx, r) }) {
		s.drop(r.from.scope.Load(), dropFault)
	}
}

// maxLine bounds how many new clients wait for their offers. A node that gets more than it can serve thus finishes
// the leases that it has begun, instead of making offers that come too late.
const maxLine = 256

// ErrLeftToOthers is the error of an AllocateFunc that wants another node to make the offer. The client gets no reply.
var ErrLeftToOthers = errors.New("another node has a better address")

var errBusy = errors.New("too many clients wait for an offer")

// line is a mutex that turns callers away while maxLine of them wait.
type line struct {
	length atomic.Int32
	mu     sync.Mutex
}

func (l *line) enter() bool {
	if l.length.Add(1) > maxLine {
		l.length.Add(-1)
		return false
	}
	l.mu.Lock()
	return true
}

func (l *line) leave() {
	l.mu.Unlock()
	l.length.Add(-1)
}
