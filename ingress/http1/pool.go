// Package http1 has the connections to backends in HTTP/1.1, for all requests but those of gRPC. net/http parses
// the answers.
//
// It does what http.Transport cannot: it keeps a connection for one client, gives a request that cannot be repeated
// no connection that its backend may be closing, and leaves targets and header names as they were written.
package http1

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"

	"nodenet/ingress/fields"
)

// Pool has connections to backends. It is safe for concurrent use.
type Pool struct {
	// Dial opens a connection. Its errors are a *net.OpError of the operation "dial".
	Dial func(ctx context.Context, network, address string) (net.Conn, error)

	mu    sync.Mutex
	idle  map[Target][]*conn // those used last come last
	owned int                // how many of them have an owner
	sweep *time.Timer        // runs while there are idle connections
}

// Target is where a request goes. Requests with equal targets share connections.
type Target struct {
	Addr  netip.AddrPort
	TLS   string // names how the backend is verified, see Call.TLS; empty: plain HTTP
	Owner Owner
}

// Owner is the one client that a connection serves. The zero value stands for all clients.
type Owner struct {
	Conn   uint64     // the number of the client's connection, from 1
	Client netip.Addr // a proxy in front has one connection for many
}

// Call is a request on its way to one backend.
type Call struct {
	To  Target
	TLS func() *tls.Config // for a new connection, if To.TLS is set; it must not offer HTTP/2
	// Request is sent with RequestURI as its target, if that is set. Its body is not closed, and a read of it
	// may outlast the answer.
	Request  *http.Request
	Spelling fields.Spelling // of the request's headers
	Hurry    bool            // another backend can get the request; see Hurrier
	Client   Client          // nil: nobody waits for parts of the answer

	AnswerSpelling fields.Spelling // is set by Send
}

// Client gets what a backend has sent before its answer is complete.
type Client interface {
	// Interim passes on an informational answer.
	Interim(*http.Response)
	// Flush is called before the backend is waited for, once the answer has begun.
	Flush() error
}

// Hurrier is a connection that can give up a silent machine sooner. It is told to while a Call with Hurry has no answer.
type Hurrier interface{ Hurry(bool) }

// Repeatable reports whether a request may be sent twice (RFC 9110 section 9.2.2). A body cannot be read twice.
func Repeatable(r *http.Request) bool {
	switch r.Method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace, http.MethodPut, http.MethodDelete:
		return r.ContentLength == 0
	}
	return false
}

const (
	mostIdle  = 256  // connections to a backend
	mostOwned = 1024 // idle connections with an owner, to all backends

	idleWait  = time.Minute // unless the backend announces less
	idleSweep = 10 * time.Second
	// freshFor is how long no backend closes an idle connection. Their limits are whole seconds, and some do not
	// announce them: gunicorn has 2, uvicorn 5.
	freshFor = 500 * time.Millisecond

	handshakeWait = 30 * time.Second // a busy backend has the connection in its queue meanwhile
)

// Send returns a backend's answer, whose body the caller must close. After status 101, that body is a net.Conn.
// The end of the request's context closes the connection.
//
// If nothing was sent, the error is a *net.OpError of the operation "dial".
func (p *Pool) Send(call *Call) (*http.Response, error) {
	r := call.Request
	// A login is worth more than the small risk, and would not survive a slow client otherwise.
	fresh := !Repeatable(r) && call.To.Owner == Owner{}
	for c := p.take(call.To, fresh); c != nil; c = p.take(call.To, fresh) {
		answer, err := c.send(call)
		if errors.Is(err, errUnasked) {
			continue
		}
		if !errors.Is(err, errSilent) || !Repeatable(r) || r.Context().Err() != nil {
			return answer, err
		}
		break // the backend closed the connection at this moment
	}
	c, err := p.connect(r.Context(), call.To, call.TLS)
	if err != nil {
		return nil, err
	}
	return c.send(call)
}

func (p *Pool) connect(ctx context.Context, to Target, config func() *tls.Config) (*conn, error) {
	socket, err := p.Dial(ctx, "tcp", to.Addr.String())
	if err != nil {
		return nil, err
	}
	if to.TLS == "" {
		return newConn(p, to, socket, socket), nil
	}
	ctx, cancel := context.WithTimeout(ctx, handshakeWait)
	defer cancel()
	secure := tls.Client(socket, config())
	if err := secure.HandshakeContext(ctx); err != nil {
		socket.Close()
		return nil, &net.OpError{Op: "dial", Net: "tls", Addr: socket.RemoteAddr(), Err: err}
	}
	return newConn(p, to, socket, secure), nil
}

// take returns an idle connection, or nil.
func (p *Pool) take(to Target, fresh bool) *conn {
	p.mu.Lock()
	list := p.idle[to]
	if len(list) == 0 {
		p.mu.Unlock()
		return nil
	}
	c := list[len(list)-1]
	p.idle[to] = slices.Delete(list, len(list)-1, len(list))
	p.count(to, -1)
	p.mu.Unlock()
	if idle := time.Since(c.idleSince); idle >= c.idleLimit || fresh && idle >= freshFor {
		c.close() // a new one takes its place; the others are older still
		return nil
	}
	return c
}

// put keeps a connection for the next request, and reports whether it did.
func (p *Pool) put(c *conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle[c.to]) >= mostIdle || c.to.Owner != (Owner{}) && p.owned >= mostOwned {
		return false
	}
	if p.idle == nil {
		p.idle = map[Target][]*conn{}
	}
	if p.sweep == nil {
		p.sweep = time.AfterFunc(idleSweep, p.clean)
	}
	p.idle[c.to] = append(p.idle[c.to], c)
	p.count(c.to, 1)
	return true
}

// count is called with mu held.
func (p *Pool) count(to Target, n int) {
	if to.Owner != (Owner{}) {
		p.owned += n
	}
}

// Release closes the idle connections that the clients of one connection own.
func (p *Pool) Release(number uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.drop(func(c *conn) bool { return c.to.Owner.Conn == number })
}

// clean closes the connections that have been idle for too long, and those that their backend has closed.
func (p *Pool) clean() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.drop(func(c *conn) bool { return time.Since(c.idleSince) >= c.idleLimit || !c.quiet() })
	if p.sweep = nil; len(p.idle) > 0 {
		p.sweep = time.AfterFunc(idleSweep, p.clean)
	}
}

// drop closes some idle connections. It is called with mu held.
func (p *Pool) drop(which func(*conn) bool) {
	for to, list := range p.idle {
		p.idle[to] = slices.DeleteFunc(list, func(c *conn) bool {
			if !which(c) {
				return false
			}
			c.close()
			p.count(to, -1)
			return true
		})
		if len(p.idle[to]) == 0 {
			delete(p.idle, to)
		}
	}
}
