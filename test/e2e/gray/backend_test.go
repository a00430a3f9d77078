package gray

import (
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"nodenet/internal/base/netns"
	"nodenet/internal/lab"
)

// longestWait bounds a backend's queue, so that each request which it accepts can end within the timeout.
const longestWait = 600 * time.Millisecond

// backend is a web server with one worker and a queue. It responds with 503 if the queue is full. The worker only
// sleeps, so the capacity does not depend on the machine. /healthz needs no worker.
type backend struct {
	*lab.Workload

	mu          sync.Mutex
	serviceTime time.Duration // of one request; 0: the capacity has no limit
	busyUntil   time.Time
	hung        chan struct{} // closed at the end of the last hang; nil: there was none
}

// serve runs a backend on a workload's port 80 until the test ends.
func (c *cluster) serve(w *lab.Workload) *backend {
	b := &backend{Workload: w}
	server := &http.Server{Handler: b}
	var running sync.WaitGroup
	c.T().Cleanup(func() {
		c.must(server.Close())
		running.Wait()
	})
	for _, network := range []string{"tcp4", "tcp6"} {
		listener := c.listen(w.Netns, network, ":80")
		running.Go(func() { _ = server.Serve(listener) }) // clients notice an early end
	}
	return b
}

func (c *cluster) listen(ns, network, address string) (listener net.Listener) {
	c.must(netns.In(ns, func() (err error) {
		listener, err = net.Listen(network, address)
		return err
	}))
	return listener
}

// limit sets the capacity, in requests a second.
func (b *backend) limit(rate float64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.serviceTime = time.Duration(float64(time.Second) / rate)
}

// hang stops all responses. Connections are still accepted, as by the kernel of a stopped process.
func (b *backend) hang() (resume func()) {
	hung := make(chan struct{})
	b.mu.Lock()
	defer b.mu.Unlock()
	b.hung = hung
	return func() { close(hung) }
}

func (b *backend) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	b.mu.Lock()
	hung := b.hung
	b.mu.Unlock()
	if hung != nil {
		select {
		case <-hung:
		case <-r.Context().Done():
			return
		}
	}
	if r.URL.Path != "/healthz" {
		done, ok := b.enqueue()
		if !ok {
			http.Error(w, "the queue is full", http.StatusServiceUnavailable)
			return
		}
		time.Sleep(time.Until(done))
	}
	fmt.Fprintf(w, "%s saw %s\n", b.Name, r.RemoteAddr)
}

// enqueue returns when the worker will have finished a new request, or false if that is too late.
func (b *backend) enqueue() (done time.Time, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	wait := max(0, b.busyUntil.Sub(now))
	if wait > longestWait {
		return time.Time{}, false
	}
	b.busyUntil = now.Add(wait + b.serviceTime)
	return b.busyUntil, true
}
