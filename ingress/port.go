package ingress

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"nodenet/ingress/fields"
)

// portServer is net/http on one socket. net/http sees each connection decrypted, because package fields must count
// the headers before net/http keeps them.
type portServer struct {
	*http.Server
	stop   func() error    // closes the socket
	fresh  sync.WaitGroup  // the loop that accepts, and connections before their first request
	late   context.Context // ends when it is too late for a first request
	expire context.CancelFunc

	closing sync.WaitGroup // closed connections whose gatherer still sends
}

// protocols are those that are spoken over TLS, the best first, by their names in ALPN (RFC 7301).
var protocols = []string{"h2", "http/1.1", "http/1.0"}

// acceptAgain is the pause after a listener's error, such as a lack of files.
const acceptAgain = 50 * time.Millisecond

// accepting is a listener that outlasts its errors.
type accepting struct {
	net.Listener
	port   *portServer
	open   func(*client) net.Conn // returns what requests are read from; it must not block
	failed func(error)            // gets the first of each series of errors
}

// Accept implements net.Listener.
func (a accepting) Accept() (net.Conn, error) {
	for first := true; ; first = false {
		c, err := a.Listener.Accept()
		switch {
		case err == nil:
			a.port.fresh.Add(1)
			from := c.(*client)
			d := &decrypted{Conn: a.open(from), client: from, lasts: from.lasts, number: from.number}
			spare := context.AfterFunc(a.port.late, func() { from.Close() })
			d.begun = sync.OnceFunc(func() { spare(); a.port.fresh.Done() })
			d.fields = fields.NewReader(d.Conn, headerBytes)
			d.gatherer = newGatherer(d.Conn, &a.port.closing)
			return d, nil
		case errors.Is(err, net.ErrClosed):
			return nil, err
		case first:
			a.failed(err)
		}
		time.Sleep(acceptAgain)
	}
}

// start begins to take connections, and returns.
func (p *portServer) start(ln accepting) {
	handler := p.Handler
	p.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c := connOf(r)
		c.begun()
		// PRI is the first half of a preface. A proxy in front would not see the requests that follow it.
		if r.TLS = c.tls; r.ProtoMajor > 1 && (r.Method == "PRI" || c.tls != nil && c.tls.NegotiatedProtocol != "h2") {
			c.Close()
			return
		}
		c.multiplexed.Store(r.ProtoMajor > 1)
		if r.ProtoMajor == 1 {
			c.answer, c.spelling, c.uploads = w, fields.Restore(r.Header, c.fields.Head()), false
			defer func() { c.answer, c.spelling, c.answerSpelling = nil, nil, nil }()
		}
		handler.ServeHTTP(w, r)
	})
	p.ConnContext = func(_ context.Context, c net.Conn) context.Context {
		ctx := context.WithValue(c.(*decrypted).lasts, http.ServerContextKey, p.Server)
		return context.WithValue(ctx, connKey{}, c)
	}
	p.ConnState = func(c net.Conn, state http.ConnState) {
		if d, ok := c.(*decrypted); ok && (state == http.StateIdle || state == http.StateActive) {
			d.fields.InHead(state == http.StateIdle)
		}
	}
	p.Protocols = new(http.Protocols)
	p.Protocols.SetHTTP1(true)
	p.Protocols.SetUnencryptedHTTP2(true)
	p.late, p.expire = context.WithCancel(context.Background())
	ln.port, p.stop = p, ln.Close
	p.fresh.Go(func() { _ = p.Serve(ln) })
}

// stopListening closes the socket. It returns when each connection has begun its first request. When ctx ends, it closes
// those that have not. Shutdown alone would close them at once, and clients do not repeat a first request.
func (p *portServer) stopListening(ctx context.Context) {
	_ = p.stop()
	defer p.expire()
	awaitGroup(ctx, &p.fresh)
}

// shutdown closes each connection when its requests have ended and their responses are in the socket. When ctx ends,
// it closes the remaining ones.
func (p *portServer) shutdown(ctx context.Context) {
	if p.Shutdown(ctx) != nil {
		p.Close()
		return
	}
	awaitGroup(ctx, &p.closing) // the process may exit next
}

// awaitGroup returns when a group is done, or when ctx ends.
func awaitGroup(ctx context.Context, group *sync.WaitGroup) {
	done := make(chan struct{})
	go func() {
		group.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// decrypted is a client's connection as net/http sees it.
type decrypted struct {
	net.Conn
	client      *client         // below TLS and the PROXY protocol
	lasts       context.Context // until it is closed
	begun       func()          // is called at its first request and at its end, and perhaps more often
	fields      *fields.Reader
	greeted     bool
	refusal     error                // of greet
	tls         *tls.ConnectionState // nil: not encrypted
	multiplexed atomic.Bool          // it has had a request in HTTP/2
	gatherer    *gatherer            // for writes in HTTP/2; in HTTP/1, net/http writes a small response at once

	number   uint64                         // no other connection has it
	login    atomic.Pointer[netip.AddrPort] // the backend at which a client has logged a connection in; see owner
	releases sync.Once                      // the connections of such clients

	// These are for the running request in HTTP/1.
	answer                   http.ResponseWriter // that of net/http
	spelling, answerSpelling fields.Spelling
	uploads                  bool        // its body is for a backend
	muted                    atomic.Bool // what is written goes nowhere
	unread                   atomic.Bool // the client may still be sending a body
	abandoned                atomic.Bool // net/http gets no more of it
}

type connKey struct{}

// connOf returns the connection of a request, or nil if no port has read the request.
func connOf(r *http.Request) *decrypted {
	c, _ := r.Context().Value(connKey{}).(*decrypted)
	return c
}

// waitsOf returns where a request notes that it waits for its client. The connection may be nil.
func (d *decrypted) waitsOf(r *http.Request) *waits {
	switch {
	case d == nil:
		return new(waits)
	case r.ProtoMajor == 1:
		return &d.client.waits
	}
	return d.client.streamWaits(r)
}

// respondsEarly precedes the end of a response whose request may not have ended. The connection may be nil.
func (d *decrypted) respondsEarly() {
	if d != nil {
		d.gatherer.pause()
	}
}

// halfCloseWait is how long a request goes on after its client has closed its direction, as nc does. net/http takes
// that for a client that has left.
const halfCloseWait = 50 * time.Millisecond

// Read implements net.Conn.
func (d *decrypted) Read(b []byte) (int, error) {
	if !d.greeted {
		d.greeted, d.refusal = true, d.greet()
	}
	if d.refusal != nil || d.abandoned.Load() || d.gatherer.closed.Load() {
		return 0, io.EOF // net/http would answer any other error
	}
	n, err := d.fields.Read(b)
	if err == io.EOF && n == 0 && !d.multiplexed.Load() {
		select {
		case <-time.After(halfCloseWait):
		case <-d.lasts.Done():
		}
	}
	return n, err
}

// greet does the handshake of TLS.
func (d *decrypted) greet() error {
	secure, ok := d.Conn.(*tls.Conn)
	if !ok {
		return nil
	}
	ctx, cancel := context.WithTimeout(d.lasts, headerWait)
	defer cancel()
	err := secure.HandshakeContext(ctx)
	if e, ok := errors.AsType[tls.RecordHeaderError](err); ok && e.Conn != nil &&
		strings.Trim(string(e.RecordHeader[:3]), "ABCDEFGHIJKLMNOPQRSTUVWXYZ") == "" { // the start of a method
		_, _ = io.WriteString(e.Conn, "HTTP/1.0 400 Bad Request\r\n\r\nthis port is for https://\n")
	}
	if err != nil {
		return err
	}
	d.tls = new(secure.ConnectionState())
	if p := d.tls.NegotiatedProtocol; p != "" && !slices.Contains(protocols, p) {
		return errors.ErrUnsupported // an authority has checked a host name
	}
	return secure.SetReadDeadline(time.Now().Add(headerWait))
}

// Write implements net.Conn.
func (d *decrypted) Write(b []byte) (int, error) {
	if d.muted.Load() {
		return len(b), nil
	}
	if d.multiplexed.Load() {
		return d.gatherer.Write(b)
	}
	return d.Conn.Write(b)
}

// lingerWait is how long the rest of a refused body is taken, as in nginx.
const lingerWait = 30 * time.Second

// Close implements net.Conn. Closing a socket that still gets a body resets the connection, and a client that reads
// only after it has sent everything would never see the answer (RFC 9112 section 9.6).
func (d *decrypted) Close() error {
	d.begun()
	if d.multiplexed.Load() {
		return d.gatherer.Close()
	}
	if !d.unread.Swap(false) {
		return d.Conn.Close()
	}
	go func() {
		defer d.Conn.Close()
		if d.CloseWrite() == nil {
			_ = d.SetReadDeadline(time.Now().Add(lingerWait))
			_, _ = io.Copy(io.Discard, d.Conn)
		}
	}()
	return nil
}

// CloseWrite ends the stream to the client.
func (d *decrypted) CloseWrite() error { return d.gatherer.CloseWrite() }
