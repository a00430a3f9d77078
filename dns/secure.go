package dns

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net/http"
	"sync"

	"nodenet/config/usertext/pemfile"
	"nodenet/dns/batch"
	"nodenet/dns/plugin"
	"nodenet/internal/base/filestamp"
	"nodenet/internal/base/supervise"
)

// tlsFiles are the arguments of `tls`.
type tlsFiles struct {
	cert, key, ca string
	auth          tls.ClientAuthType
}

// portOf is the port of a scheme of keys; 0: it is not served.
func portOf(scheme string) int {
	switch scheme {
	case "dns":
		return defaultPort
	case "tls":
		return 853
	case "https":
		return 443
	}
	return 0
}

func (s *Server) openSecure(at site, files tlsFiles) (*server, error) {
	cfg, err := files.config(s.note)
	if err != nil {
		return nil, err
	}
	ln, kept, err := s.listenTCP(s.background, at.addr)
	if err != nil {
		return nil, err
	}
	if at.scheme == "tls" {
		cfg.NextProtos = []string{"dot"}
		v := &server{kept: kept}
		v.close = s.serveStream(at, ln, cfg, func() { s.fail(v) }).close
		return v, nil
	}
	cfg.NextProtos = []string{"h2", "http/1.1"}
	return serveWeb(&http.Server{
		Handler:     s.dohHandler(at),
		ConnContext: connContext,
		ReadTimeout: tcpIdleTimeout, WriteTimeout: tcpWriteTimeout, IdleTimeout: tcpIdleTimeout,
		MaxHeaderBytes: 16 << 10, ErrorLog: slog.NewLogLogger(supervise.HTTPLog(s.log), slog.LevelError),
	}, tls.NewListener(batch.StreamListener{Listener: screened{ln}, Timeout: tcpWriteTimeout}, cfg), kept), nil
}

// config reads the certificates. A certificate that is renewed is taken up
// with the next connection.
func (f *tlsFiles) config(note func(what string, err error, fix string)) (*tls.Config, error) {
	c := &certificateFile{files: *f, note: note}
	if _, err := c.get(); err != nil {
		return nil, fmt.Errorf("load certificate: %w", err)
	}
	cfg := &tls.Config{
		MinVersion: tls.VersionTLS12, ClientAuth: f.auth,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return c.get() },
	}
	if f.ca == "" {
		return cfg, nil
	}
	ca := &caFile{path: f.ca, note: note}
	if _, err := ca.get(); err != nil {
		return nil, fmt.Errorf("load CA certificates: %w", err)
	}
	cfg.GetConfigForClient = func(*tls.ClientHelloInfo) (_ *tls.Config, err error) {
		current := cfg.Clone()
		current.ClientCAs, err = ca.get()
		return current, err
	}
	return cfg, nil
}

// caFile is the file of the clients' CAs, which is read again when it changes.
type caFile struct {
	path string
	note func(what string, err error, fix string)

	mu    sync.Mutex
	stamp filestamp.Stamp
	pool  *x509.CertPool
}

func (c *caFile) get() (*x509.CertPool, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := filestamp.Of(c.path)
	if c.pool != nil && now == c.stamp {
		return c.pool, nil
	}
	pool, err := pemfile.LoadPool(c.path)
	if err != nil && c.pool == nil {
		return nil, err
	}
	c.stamp = now
	what := "CA certificates " + c.path
	if err != nil {
		c.note(what, err, "correct the file; until then the old certificates are used")
		return c.pool, nil
	}
	c.note(what, plugin.AsNotice(pool.Skipped), "")
	c.pool = pool.CertPool
	return c.pool, nil
}

// certificateFile is a certificate that is read again when its files change.
type certificateFile struct {
	files tlsFiles
	note  func(what string, err error, fix string)

	mu     sync.Mutex
	stamps [2]filestamp.Stamp // of certificate and key: they are replaced one after the other
	cert   *tls.Certificate
}

func (c *certificateFile) get() (*tls.Certificate, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := [2]filestamp.Stamp{filestamp.Of(c.files.cert), filestamp.Of(c.files.key)}
	if c.cert != nil && now == c.stamps {
		return c.cert, nil
	}
	pair, err := pemfile.LoadPair(c.files.cert, c.files.key)
	if err != nil && c.cert == nil {
		return nil, err
	}
	c.note("certificate "+c.files.cert, cmp.Or(err, plugin.AsNotice(pair.Skipped)),
		"correct the certificate or its key; until then the old ones are used")
	if err == nil {
		c.cert = &pair.Certificate
	}
	c.stamps = now
	return c.cert, nil
}
