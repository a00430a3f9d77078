package ingress

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"nodenet/ingress/http1"
)

const (
	probeAgent = "nodenet-probe"
	probeWait  = 2 * time.Second
	// controlWait is shorter, so that two equally slow backends do not differ.
	controlWait = probeWait / 2
	// cheapProbe is the duration up to which a probe causes no backoff.
	cheapProbe = 100 * time.Millisecond
)

// dialect is all that a probe takes from a client's request.
type dialect struct {
	host string
	grpc bool
}

func (x *exchange) dialect() dialect {
	if x.in == nil { // pass_through or forward_auth
		return dialect{host: x.host}
	}
	return dialect{host: x.out.Host, grpc: isGRPC(&x.out)}
}

// finding is the result of one round of probes.
type finding struct {
	err             error // of the backend's probe
	controlResponds bool  // another backend got the same probe afterwards, and responded
	doubled         bool  // the round has waited twice, and counts as two
	withheld        bool  // the round has spared the application a probe, and so could not compare
}

// outlier reports whether the failure is the backend's own, and not that of the probe or of all backends.
func (f finding) outlier() bool { return f.err != nil && f.controlResponds }

// examine probes a backend. If that fails, it probes another one for comparison. previous is the finding of the last
// round.
func (o *outliers) examine(ctx context.Context, s *Server, m *member, previous finding) (got finding) {
	o.mu.Lock()
	r := o.route
	spoken := o.dialect
	wanted := need{urgent: true}
	if suspect := o.suspects[m]; suspect != nil {
		spoken = cmp.Or(spoken, suspect.dialect)
		wanted = need{urgent: previous.outlier(), doubted: suspect.since}
		if t := o.tallies[m]; t != nil {
			wanted.doubted = t.since
		}
	}
	o.mu.Unlock()
	get := func(of *member, n need) *probe {
		return s.probes.get(of.addr, n, func(ctx context.Context) error { return s.sendProbe(ctx, r, of.addr, spoken) })
	}
	if ctx.Err() != nil {
		return finding{err: ctx.Err()}
	}

	own := get(m, wanted)
	got.err = own.await(ctx, probeWait)
	// A slow page would block the control too. So the first wait only lets requests go to distant backends.
	if errors.As(got.err, new(unanswered)) && !wanted.urgent && o.markLate(m) {
		got.err = own.await(ctx, probeWait)
		got.doubled = true
	}
	if got.err == nil || ctx.Err() != nil {
		return got
	}

	o.mu.Lock()
	var control *probe
	// If the backend has responded to a client since the probe began, the probe itself may be what blocks it now.
	got.withheld = own == nil || own.inFlight() && m.respondedAt.After(own.began) || o.controlProbe.backsOff()
	if other := o.control(); other != nil && !got.withheld {
		control = get(other, need{})
		o.controlProbe = control
	}
	o.mu.Unlock()
	if control == nil {
		return got
	}
	got.controlResponds = control.await(ctx, controlWait) == nil && control.took <= controlWait
	if !own.inFlight() && own.err == nil {
		return finding{}
	}
	return got
}

// markLate notes that a backend has let a round pass, and reports whether that is new.
func (o *outliers) markLate(m *member) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if m.late || o.suspects[m] == nil {
		return false
	}
	m.late = true
	return true
}

// sendProbe returns nil if a backend responds. Any status but 502 and 504 counts as a response.
func (s *Server) sendProbe(ctx context.Context, r *route, at netip.AddrPort, spoken dialect) error {
	if r.PassThrough {
		return s.probeTLS(ctx, at, spoken.host)
	}
	return s.probeHTTP(ctx, r, at, spoken)
}

// probeHTTP asks for the path of the service's check, or for /, or in gRPC for the standard health service, which need
// not exist. It repeats no client's request, since even a GET may have effects. It keeps to the route's port, because a
// policy may close that of the check to this node.
func (s *Server) probeHTTP(ctx context.Context, r *route, at netip.AddrPort, spoken dialect) error {
	request := &http.Request{Method: http.MethodGet, URL: &url.URL{Path: "/"}, Host: spoken.host,
		Header: http.Header{"User-Agent": {probeAgent}}}
	if target, err := url.ParseRequestURI(r.check.Path); err == nil && !spoken.grpc {
		request.URL = target
		request.Host = r.check.Host
	}
	if spoken.grpc {
		const emptyMessage = "\x00\x00\x00\x00\x00"
		request.Method = http.MethodPost
		request.ProtoMajor = 2
		request.URL.Path = "/grpc.health.v1.Health/Check"
		request.Header.Set("Content-Type", "application/grpc")
		request.Header.Set("Te", "trailers")
		request.Body = io.NopCloser(strings.NewReader(emptyMessage))
	}
	x := &exchange{Server: s, route: r}
	answer, err := x.send(http1.Target{Addr: at}, request.WithContext(ctx), nil)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if isGatewayError(answer.StatusCode) {
		return fmt.Errorf("it responds with %d %s", answer.StatusCode, http.StatusText(answer.StatusCode))
	}
	return nil
}

// probeTLS begins a handshake. An alert is a response too, as from a backend that requires a client certificate.
func (s *Server) probeTLS(ctx context.Context, at netip.AddrPort, host string) error {
	socket, err := s.pool.Dial(ctx, "tcp", at.String())
	if err != nil {
		return err
	}
	defer socket.Close()
	responded := false
	stream := tls.Client(&awaited{Conn: socket, arrived: func() { responded = true }}, &tls.Config{
		ServerName: host, MinVersion: tls.VersionTLS12,
		InsecureSkipVerify: true, // it sends no data, and only clients know whom they trust
	})
	if err := stream.HandshakeContext(ctx); !responded {
		return err
	}
	return nil
}

// awaited is a connection to a backend that reports the result of its first read.
type awaited struct {
	net.Conn
	arrived func()
	ended   func() // without any data; may be nil
	done    bool
}

// Read implements net.Conn.
func (a *awaited) Read(b []byte) (int, error) {
	n, err := a.Conn.Read(b)
	switch {
	case a.done:
	case n > 0:
		a.done = true
		a.arrived()
	case err != nil && a.ended != nil:
		a.done = true
		a.ended()
	}
	return n, err
}

// CloseWrite ends the stream to the backend.
func (a *awaited) CloseWrite() error { return http1.CloseWrite(a.Conn) }
