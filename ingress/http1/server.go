package http1

import (
	"bufio"
	"context"
	"errors"
	"net"
	"net/http"
	"sync"
	"time"
)

// Server serves the plain requests of its connections, and lends a connection to an http.Server for the others.
// It is safe for concurrent use.
type Server struct {
	std     *http.Server
	other   http.Handler
	handler func() http.Handler
	stall   time.Duration

	closing, ending, ended context.Context // since StopListening; since Shutdown; since Close
	stop, shutdown, close  context.CancelFunc
	running                sync.WaitGroup // listeners, and connections that net/http does not have
	fresh                  sync.WaitGroup // listeners, and connections before their first request
}

// NewServer takes over srv, which must have a ReadHeaderTimeout, an IdleTimeout, MaxHeaderBytes and an ErrorLog.
//
// handler is called each time a connection comes to this package. Its result gets that connection's plain requests,
// one after the other, and may keep nothing of a request but the strings of its host and headers. The requests share
// one context, so the handler must cancel each context that it derives.
// A client that reads nothing for the time stall loses its connection.
//
// srv.Handler gets all other requests, also those in HTTP/2.
func NewServer(srv *http.Server, handler func() http.Handler, stall time.Duration) *Server {
	s := &Server{std: srv, other: srv.Handler, handler: handler, stall: stall}
	s.ended, s.close = context.WithCancel(context.Background())
	s.ending, s.shutdown = context.WithCancel(s.ended)
	s.closing, s.stop = context.WithCancel(s.ending)
	srv.Handler, srv.ConnContext, srv.ConnState = http.HandlerFunc(s.take), withLent, noteState
	srv.Protocols = new(http.Protocols)
	srv.Protocols.SetHTTP1(true)
	srv.Protocols.SetUnencryptedHTTP2(true) // net/http sees all connections decrypted
	return s
}

// acceptAgain is the pause after a listener's error, such as a lack of files.
const acceptAgain = 50 * time.Millisecond

// Port is where a Server gets connections.
type Port struct {
	net.Listener
	// Open returns a new connection as requests are read from it, perhaps a *tls.Conn, and a context whose end
	// cancels those requests. It must not block. Nil: the connection stays as it is.
	Open func(net.Conn) (net.Conn, context.Context)
	// Failed gets the first of each series of the listener's errors.
	Failed func(error)
}

// Serve begins to take connections from a port, and returns. The server closes the listener.
func (s *Server) Serve(p Port) {
	s.running.Add(1)
	s.fresh.Go(func() {
		defer s.running.Done()
		context.AfterFunc(s.closing, func() { p.Close() })
		for works := true; ; {
			c, err := p.Accept()
			switch {
			case err == nil:
				s.begin(c, p)
			case errors.Is(err, net.ErrClosed):
				return
			case works:
				p.Failed(err)
			}
			if works = err == nil; !works {
				time.Sleep(acceptAgain)
			}
		}
	})
}

// begin serves a new connection.
func (s *Server) begin(c net.Conn, p Port) {
	s.running.Add(1)
	s.fresh.Add(1)
	t := &taken{Conn: c, lasts: context.Background(), begun: sync.OnceFunc(s.fresh.Done)}
	if p.Open != nil {
		t.Conn, t.lasts = p.Open(c)
	}
	go s.newConn(t, bufio.NewReadWriter(bufio.NewReader(nil), bufio.NewWriter(nil))).run()
}

// StopListening closes the listeners. It returns when each connection has begun its first request, or with ctx.
// Shutdown alone would close such connections, and clients do not repeat the first request of a connection.
func (s *Server) StopListening(ctx context.Context) error {
	s.stop()
	return wait(ctx, &s.fresh)
}

// Shutdown is like that of http.Server.
func (s *Server) Shutdown(ctx context.Context) error {
	s.shutdown()
	if err := s.std.Shutdown(ctx); err != nil {
		return err
	}
	return wait(ctx, &s.running)
}

func wait(ctx context.Context, group *sync.WaitGroup) error {
	done := make(chan struct{})
	go func() { group.Wait(); close(done) }()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Close is like that of http.Server.
func (s *Server) Close() error {
	s.close()
	return s.std.Close()
}

// stayFor is how many requests net/http serves on a connection that it got back. It limits the cost of moving for
// clients that mix plain requests with others.
const stayFor = 8

// take gets each request that net/http has read.
func (s *Server) take(w http.ResponseWriter, r *http.Request) {
	t := lentOf(r)
	t.begun()
	switch r.TLS = t.tls; {
	case r.ProtoMajor > 1 && (!t.mayBeHTTP2() || r.Method == "PRI"): // PRI: the first half of a preface
		t.Close()
	case r.ProtoMajor > 1:
		s.other.ServeHTTP(w, r)
	case r.ProtoMinor != 1 || t.stays() || len(r.Header) > mostLines || !plainRequest(r):
		// A client may close its direction after the request, as nc does. It has the same time as with plain requests.
		ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
		defer cancel()
		defer context.AfterFunc(t.lasts, cancel)()
		defer context.AfterFunc(r.Context(), func() { time.AfterFunc(lookAfter, cancel) })()
		s.other.ServeHTTP(w, r.WithContext(ctx))
	default:
		s.takeOver(t.taken, w, r)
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
	t.moved = true
	t.unread(buffers.Reader)
	c := s.newConn(t, buffers)
	c.blank.RemoteAddr, c.blank.TLS = r.RemoteAddr, r.TLS
	c.r.Request = *r.WithContext(c.blank.Context())
	go c.run() // net/http frees what it has for the connection
}
