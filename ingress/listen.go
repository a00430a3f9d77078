package ingress

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/pires/go-proxyproto"

	"nodenet/internal/base/supervise"
)

// What a connection may cost while it does nothing useful.
const (
	headerWait  = 10 * time.Second // for the headers of a request
	idleWait    = 2 * time.Minute  // between requests
	headerBytes = 32 << 10         // as in nginx
)

// When a port is closed, its connections have some time to begin their first request, and then to finish.
const (
	firstWait = time.Second
	closeWait = 3 * time.Second
)

// listener serves one port, on all addresses of the host.
type listener struct {
	name   string // under which the socket is kept
	server *portServer
}

func (s *Server) listen(port uint16) (*listener, error) {
	ln, err := s.opt.Open(port)
	if err != nil {
		return nil, err
	}
	return &listener{name: SocketName(port), server: s.serve(ln, port == s.opt.HTTPS)}, nil
}

// serve answers on a socket.
func (s *Server) serve(ln net.Listener, secure bool) *portServer {
	srv := &portServer{Server: &http.Server{
		Handler: s, ReadHeaderTimeout: headerWait, IdleTimeout: idleWait, MaxHeaderBytes: headerBytes,
		// net/http answers some requests by itself. guardStalls lifts these limits for the others.
		ReadTimeout: headerWait, WriteTimeout: headerWait, DisableGeneralOptionsHandler: true,
		// A connection keeps a buffer of the largest frame's size. RFC 9113 section 6.5.2 recommends 100 streams.
		HTTP2:    &http.HTTP2Config{MaxReadFrameSize: 16 << 10, MaxConcurrentStreams: 100},
		ErrorLog: slog.NewLogLogger(supervise.HTTPLog(s.log), slog.LevelError),
	}}
	config := s.tlsConfig()
	open := func(from *client) net.Conn {
		var c net.Conn = from
		if from.balancer { // nobody else may say who the client is
			c = proxyproto.NewConn(c, proxyproto.SetReadHeaderTimeout(headerWait))
		}
		if secure {
			c = tls.Server(&held{Conn: c, client: from}, config)
		}
		return c
	}
	srv.start(accepting{Listener: s.conns.limit(ln), open: open,
		failed: func(err error) { s.log.Error("connections are not accepted", "addr", ln.Addr(), "err", err) }})
	return srv
}

// tlsConfig is Mozilla's intermediate profile: TLS 1.2 and 1.3, with forward secrecy
// and authenticated encryption.
func (s *Server) tlsConfig() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12, GetCertificate: s.certificate, GetConfigForClient: s.passThrough,
		NextProtos: append([]string{acmeTLS}, protocols...),
		CipherSuites: []uint16{
			tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
			tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
			tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
		},
	}
}

// acmeTLS is the protocol in which a public authority checks a host name (RFC 8737).
const acmeTLS = "acme-tls/1"

// certWait is how long a client waits for a certificate that is being made.
const certWait = 5 * time.Second

func (s *Server) certificate(h *tls.ClientHelloInfo) (*tls.Certificate, error) {
	ctx, cancel := context.WithTimeout(h.Context(), certWait)
	defer cancel()
	host := strings.ToLower(h.ServerName)
	if slices.Equal(h.SupportedProtos, []string{acmeTLS}) {
		return s.opt.Certificates.TLSChallenge(ctx, host)
	}
	at, err := netip.ParseAddrPort(h.Conn.LocalAddr().String())
	if err != nil {
		return nil, err
	}
	local := at.Addr().Unmap().WithZone("")
	r := s.table.Load().certified(host, local, clientOf(h.Conn.RemoteAddr().String()))
	return s.opt.Certificates.Get(ctx, r, local)
}

// end takes no more connections, and lets running requests finish for a while.
func (l *listener) end() {
	first, cancel := context.WithTimeout(context.Background(), firstWait)
	defer cancel()
	l.server.stopListening(first)
	ctx, cancel := context.WithTimeout(context.Background(), closeWait)
	defer cancel()
	l.server.shutdown(ctx)
}

// discard is for what clients do wrong.
var discard = slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug)
