package forward

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	"nodenet/config/usertext/pemfile"
	"nodenet/dns/batch"
	"nodenet/dns/plugin"
	"nodenet/internal/base/filestamp"
)

// dialOptions are for connections to upstreams. Immutable but for the certificates.
type dialOptions struct {
	source        netip.Addr       // invalid: as the kernel chooses
	idle          int              // connections kept to one upstream
	readTimeout   time.Duration    // wait for one upstream of several; 0: see patience
	name          string           // of certificates; empty: see serverName
	cert, key, ca string           // files
	method        string           // of DoH; empty: POST
	dohExpire     time.Duration    // of idle DoH connections
	latestTime    func() time.Time // see plugin.Env

	stamps [3]filestamp.Stamp // of the files read last; the runner's, after attach
	err    error              // of reading them
	notice error              // of damaged blocks in them
	tls    atomic.Pointer[tlsClient]
}

// tlsClient is a configuration, or the error in its place.
type tlsClient struct {
	*tls.Config
	err error
}

// load reads the certificates when their files have changed. Faulty ones do not
// replace good ones.
func (o *dialOptions) load() error {
	old := o.tls.Load()
	stamps := [3]filestamp.Stamp{filestamp.Of(o.cert), filestamp.Of(o.key), filestamp.Of(o.ca)}
	if old != nil && o.err == nil && stamps == o.stamps {
		return o.notice
	}
	cfg := &tls.Config{MinVersion: tls.VersionTLS12, ClientSessionCache: tls.NewLRUClientSessionCache(0)}
	var errs, skipped [2]error
	if o.cert != "" {
		pair, err := pemfile.LoadPair(o.cert, o.key)
		if err != nil {
			errs[0] = fmt.Errorf("load client certificate: %w", err)
		}
		cfg.Certificates, skipped[0] = []tls.Certificate{pair.Certificate}, pair.Skipped
	}
	if o.ca != "" {
		pool, err := pemfile.LoadPool(o.ca)
		if err != nil {
			errs[1] = fmt.Errorf("load CA certificates: %w", err)
		}
		cfg.RootCAs, skipped[1] = pool.CertPool, pool.Skipped
	}
	o.stamps, o.err = stamps, errors.Join(errs[:]...)
	if o.err == nil || old == nil || old.err != nil {
		o.tls.Store(&tlsClient{cfg, o.err})
	}
	o.notice = plugin.AsNotice(cmp.Or(skipped[:]...))
	return cmp.Or(o.err, o.notice)
}

func (o *dialOptions) dialer(network string) *net.Dialer {
	d := new(net.Dialer)
	if o.source.IsValid() {
		if d.LocalAddr = net.Addr(net.TCPAddrFromAddrPort(netip.AddrPortFrom(o.source, 0))); network == "udp" {
			d.LocalAddr = net.UDPAddrFromAddrPort(netip.AddrPortFrom(o.source, 0))
		}
	}
	return d
}

// serverName is what the server's certificate must be valid for.
func (u *upstream) serverName() string {
	return cmp.Or(u.name, u.dial.name, u.host, u.addr.Addr().WithZone("").String())
}

// connect opens a TCP connection, with TLS for upstreams that need it. It offers the protocols by ALPN.
func (u *upstream) connect(ctx context.Context, protocols ...string) (net.Conn, error) {
	c, err := u.connectAt(ctx, nil, protocols)
	if isOutOfDate(err) && u.dial.latestTime().Unix() > time.Now().Unix() { // the clock is behind
		if later, again := u.connectAt(ctx, u.dial.latestTime, protocols); again == nil {
			c = later
			err = nil
		}
	}
	u.outOfDate.Store(isOutOfDate(err))
	return c, err
}

// connectAt is connect with the clock by which the certificate is verified; nil: the host's.
func (u *upstream) connectAt(ctx context.Context, now func() time.Time, protocols []string) (net.Conn, error) {
	o := u.dial
	secure := o.tls.Load()
	if u.secure && secure.err != nil {
		return nil, fmt.Errorf("connect to %s: %w", u, secure.err)
	}
	c, err := o.dialer("tcp").DialContext(ctx, "tcp", u.addr.String())
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", u, err)
	}
	if !u.secure {
		return c, nil
	}
	if u.dot != nil { // its queries share the connection
		c = batch.NewStream(c, longestWait)
	}
	cfg := secure.Clone()
	cfg.ServerName, cfg.NextProtos = u.serverName(), protocols
	cfg.Time = now
	tc := tls.Client(c, cfg)
	if err := tc.HandshakeContext(ctx); err != nil {
		c.Close()
		return nil, fmt.Errorf("connect to %s: %w", u, err)
	}
	return tc, nil
}
