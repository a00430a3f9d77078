package ingress

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"nodenet/ingress/http1"
)

// busyWait is how long a request waits for backends that neither accept nor refuse a connection. Linux drops the
// attempts while a program's queue is full.
const busyWait = 30 * time.Second

// RoundTrip sends a request to a backend, and to another one if that cannot do harm.
func (x *exchange) RoundTrip(r *http.Request) (*http.Response, error) {
	if limit := time.Duration(x.route.Timeout); limit > 0 {
		ctx, cancel := context.WithCancelCause(r.Context())
		timer := time.AfterFunc(limit, func() { cancel(errSlow) })
		defer timer.Stop()
		x.body.pauses(timer, limit)
		defer x.body.pauses(nil, 0)
		r, x.cancel = r.WithContext(ctx), cancel
	}
	owner := x.owner(r)
	var answer *http.Response
	err := x.tryBackends(r.Context(), func(at netip.AddrPort) (again bool, err error) {
		answer, err = x.send(http1.Target{Addr: at, Owner: owner}, r, x)
		return err != nil && (isDial(err) || http1.Repeatable(r) && !errors.Is(err, http1.ErrRequest)), err
	})
	switch {
	case err == nil:
		x.attemptAnswered(answer.StatusCode)
		return answer, nil
	case context.Cause(r.Context()) == errSlow:
		return nil, errSlow
	}
	return nil, cmp.Or(x.body.fault(), err)
}

// tryBackends calls try with one backend after the other, for as long as it asks for another one. Those that were
// too busy to accept a connection get further turns. If none is left while a container is being replaced, it waits.
func (x *exchange) tryBackends(ctx context.Context, try func(netip.AddrPort) (again bool, err error)) error {
	failure := errNoBackend
	var busy []netip.AddrPort
	var moved error // why the route of the newest table is not followed
	for {
		at, drawn, ok := x.pick()
		if !ok && moved == nil && len(busy) > 0 && time.Since(x.began) < busyWait {
			x.tried = slices.DeleteFunc(x.tried, func(a netip.AddrPort) bool { return slices.Contains(busy, a) })
			busy = busy[:0]
			continue
		}
		if !ok {
			if err := x.hold(ctx, failure); err != nil {
				return err
			}
			x.tried, busy, moved, failure = x.tried[:0], busy[:0], nil, errNoBackend
			continue
		}
		x.begin(at, drawn)
		again, err := try(at)
		abandoned := ctx.Err() != nil && context.Cause(ctx) != errSlow
		if err != nil {
			x.attemptFailed(abandoned)
		}
		if isDial(err) && !abandoned {
			x.resting.add(at, time.Now())
			x.unreached = err
		} else if !isDial(err) {
			x.unreached = nil
		}
		if !again || ctx.Err() != nil {
			x.release()
			return err
		}
		if op, ok := errors.AsType[*net.OpError](err); ok && isDial(err) && op.Timeout() {
			busy = append(busy, at)
		}
		failure = err
		if !x.route.ofAuth {
			moved = x.follow(x.table.Load()) // backends come and go
		}
	}
}

// send tries a request at one backend. The client is nil for a probe.
func (x *exchange) send(to http1.Target, r *http.Request, client http1.Client) (*http.Response, error) {
	grpc, scheme := x.grpc, "http"
	var config func() *tls.Config
	if secure := x.route.tls; secure != nil {
		grpc, scheme, to.TLS, config = secure.grpc, "https", secure.id, secure.config
	}
	if isGRPC(r) {
		try, u := *r, *r.URL // the transport may still read them after it has failed
		try.URL, try.RequestURI, u.Scheme, u.Host = &u, "", scheme, to.Addr.String()
		if try.Header["User-Agent"] == nil {
			try.Header["User-Agent"] = []string{""} // or net/http names itself
		}
		x.gate.open()
		return grpc.RoundTrip(&try)
	}
	if r.Host == "" {
		r.URL.Host = to.Addr.String()
	}
	x.call = http1.Call{To: to, TLS: config, Request: r, Client: client,
		Hurry: http1.Repeatable(r) && (len(x.route.backends) > len(x.tried) || x.route.spare != nil)}
	if c := connOf(r); c != nil {
		if x.call.Spelling = c.spelling; to.Owner != (http1.Owner{}) {
			c.login.Store(new(to.Addr))
		}
	}
	return x.pool.Send(&x.call)
}

// owner returns the client to which the connection for a request belongs. NTLM and Negotiate log a connection in,
// not a request (RFC 4559 section 6). A client that has used them keeps its backend, and shares no connection.
func (x *exchange) owner(r *http.Request) http1.Owner {
	c := connOf(r)
	if c == nil {
		return http1.Owner{}
	}
	if at := c.login.Load(); at != nil {
		x.sticky = cmp.Or(x.sticky, stickyValue(*at))
	} else if slices.ContainsFunc(r.Header["Authorization"], logsConnectionIn) {
		pool := &x.pool
		c.releases.Do(func() { context.AfterFunc(c.lasts, func() { pool.Release(c.number) }) })
	} else {
		return http1.Owner{}
	}
	return http1.Owner{Conn: c.number, Client: x.caller.addr}
}

func logsConnectionIn(authorization string) bool {
	for _, scheme := range [...]string{"NTLM", "Negotiate", "Kerberos"} {
		if len(authorization) >= len(scheme) && strings.EqualFold(authorization[:len(scheme)], scheme) {
			return true
		}
	}
	return false
}

// isGRPC is false for application/grpc-web, which browsers send and backends take in HTTP/1.1.
func isGRPC(r *http.Request) bool {
	rest, ok := strings.CutPrefix(r.Header.Get("Content-Type"), "application/grpc")
	return r.ProtoMajor == 2 && ok && (rest == "" || rest[0] == '+' || rest[0] == ';')
}

// isDial reports whether nothing was sent, because there was no connection.
func isDial(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}

// resting are the addresses to which there was no connection a moment ago. The zero
// value is ready for use.
type resting struct {
	mu    sync.RWMutex
	until map[netip.AddrPort]time.Time
}

// restFor is how long other backends are preferred.
const restFor = 3 * time.Second

func (r *resting) add(a netip.AddrPort, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.until == nil {
		r.until = map[netip.AddrPort]time.Time{}
	}
	for a, t := range r.until {
		if now.After(t) {
			delete(r.until, a)
		}
	}
	r.until[a] = now.Add(restFor)
}

func (r *resting) has(a netip.AddrPort) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return len(r.until) > 0 && time.Now().Before(r.until[a])
}

// newTransport returns connections in HTTP/2 without TLS, in which gRPC is spoken.
func newTransport() *http.Transport {
	t := &http.Transport{
		DialContext: dial, IdleConnTimeout: time.Minute, DisableCompression: true,
		Protocols: new(http.Protocols), HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: streamWindow},
	}
	t.Protocols.SetUnencryptedHTTP2(true)
	return t
}
