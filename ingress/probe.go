package ingress

import (
	"cmp"
	"context"
	"crypto/tls"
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
}

// outlier reports whether the failure is the backend's own, and not that of the probe or of all backends.
func (f finding) outlier() bool { return f.err != nil && f.controlResponds }

// examine probes a backend. If that fails, it probes another one for comparison.
func (o *outliers) examine(ctx context.Context, s *Server, m *member) finding {
	o.mu.Lock()
	r := o.route
	spoken := o.dialect
	if suspect := o.suspects[m]; suspect != nil {
		spoken = cmp.Or(spoken, suspect.dialect)
	}
	o.mu.Unlock()
	err := s.probe(ctx, r, m.addr, spoken, probeWait)
	if err == nil || ctx.Err() != nil {
		return finding{err: err}
	}
	o.mu.Lock()
	control := o.control()
	o.mu.Unlock()
	return finding{err: err, controlResponds: control != nil && s.probe(ctx, r, control.addr, spoken, controlWait) == nil}
}

// probe returns nil if a backend responds in time. Any status but 502 and 504 counts as a response.
func (s *Server) probe(ctx context.Context, r *route, at netip.AddrPort, spoken dialect, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var err error
	if r.PassThrough {
		err = s.probeTLS(ctx, at, spoken.host)
	} else {
		err = s.probeHTTP(ctx, r, at, spoken)
	}
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("no response within %s", limit)
	}
	return err
}

// probeHTTP asks for /, or in gRPC for the standard health service, which need not exist. It repeats no client's
// request, since even a GET may have effects.
func (s *Server) probeHTTP(ctx context.Context, r *route, at netip.AddrPort, spoken dialect) error {
	request := &http.Request{Method: http.MethodGet, URL: &url.URL{Path: "/"}, Host: spoken.host,
		Header: http.Header{"User-Agent": {probeAgent}}}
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
