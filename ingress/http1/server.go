package http1

import (
	"context"
	"net/http"
	"sync"
	"time"
)

// Server is an http.Server that takes a connection over at a plain request, and gives it back at any other one.
// It is safe for concurrent use.
type Server struct {
	*http.Server
	other   http.Handler
	handler func() http.Handler
	stall   time.Duration

	ending, ended   context.Context // since Shutdown; since Close
	shutdown, close context.CancelFunc
	running         sync.WaitGroup // connections that were taken over
}

// NewServer wraps srv, which must have an IdleTimeout and an ErrorLog, and no ConnContext.
//
// handler is called for each connection that is taken over. Its result gets that connection's plain requests, one
// after the other, and may keep nothing of a request but the strings of its host and headers. The requests share one
// context, so the handler must cancel each context that it derives.
// A client that reads nothing for the time stall loses its connection.
//
// srv.Handler gets all other requests.
func NewServer(srv *http.Server, handler func() http.Handler, stall time.Duration) *Server {
	s := &Server{Server: srv, other: srv.Handler, handler: handler, stall: stall}
	s.ended, s.close = context.WithCancel(context.Background())
	s.ending, s.shutdown = context.WithCancel(s.ended)
	srv.Handler, srv.ConnContext = http.HandlerFunc(s.take), withTaken
	return s
}

// Shutdown is that of http.Server, and includes the connections that were taken over.
func (s *Server) Shutdown(ctx context.Context) error {
	s.shutdown()
	if err := s.Server.Shutdown(ctx); err != nil {
		return err
	}
	done := make(chan struct{})
	go func() { s.running.Wait(); close(done) }()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Close is that of http.Server, and includes the connections that were taken over.
func (s *Server) Close() error {
	s.close()
	return s.Server.Close()
}

// stayFor is how many requests net/http serves on a connection that it got back. It limits the cost of moving for
// clients that mix plain requests with others.
const stayFor = 8

// take gets each request that net/http has read.
func (s *Server) take(w http.ResponseWriter, r *http.Request) {
	t := takenOf(r)
	switch {
	case r.ProtoMajor > 1 && t.moved: // net/http took the connection for a new one, which may begin with HTTP/2
		t.Close()
	case r.ProtoMajor > 1:
		s.other.ServeHTTP(w, r)
	case r.ProtoMinor != 1 || t.stays() || len(r.Header) > mostLines || !plainRequest(r):
		// A client may close its direction after the request, as nc does. It has the same time as with plain requests.
		ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
		defer cancel()
		defer context.AfterFunc(r.Context(), func() { time.AfterFunc(lookAfter, cancel) })()
		s.other.ServeHTTP(w, r.WithContext(ctx))
	default:
		s.takeOver(t, w, r)
	}
}

// takeOver answers a plain request, and those that follow it, in a new goroutine.
func (s *Server) takeOver(t *taken, w http.ResponseWriter, r *http.Request) {
	s.running.Add(1) // while Shutdown still waits for net/http
	_, buffers, err := Hijack(w, r)
	if err != nil {
		s.running.Done()
		return
	}
	t.tls, t.moved = r.TLS, true
	t.unread(buffers.Reader)
	ctx, cancel := context.WithCancel(s.ended)
	c := &conn{taken: t, server: s, in: buffers.Reader, cancel: cancel, looked: make(chan struct{}, 1),
		w:     writer{out: buffers.Writer, header: http.Header{}, ending: s.ending},
		blank: new(http.Request).WithContext(ctx)}
	c.blank.RemoteAddr, c.blank.TLS = r.RemoteAddr, r.TLS
	c.in.Reset(t)
	c.w.out.Reset(c)
	c.r.Request = *r.WithContext(ctx)
	go c.run() // net/http frees what it has for the connection
}
