package process

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"nodenet/ingress"
	"nodenet/internal/base/supervise"
	"nodenet/spec"
)

// subject is what decides on a certificate: the host name and the certificate setting of a route and, if it has no host
// name, the address that the client connected to.
type subject struct {
	Host, Certificate, CertificateKey string
	At                                netip.Addr
}

// subjectOf takes the arguments of ingress.Certificates.Get.
func subjectOf(r *spec.IngressRoute, at netip.Addr) (s subject) {
	if r != nil {
		s = subject{Host: r.Host, Certificate: r.Certificate, CertificateKey: r.CertificateKey}
	}
	if s.Host == "" {
		s.At = at
	}
	return s
}

func (s subject) anywhere() subject {
	s.At = netip.Addr{}
	return s
}

// subjects returns a route for each subject of a plan, without addresses. Clients that name no route get that of nil.
func subjects(p *ingress.Plan) map[subject]*spec.IngressRoute {
	out := map[subject]*spec.IngressRoute{}
	if !p.Listens() {
		return out
	}
	out[subject{}] = nil
	for _, r := range p.Former {
		out[subjectOf(r, netip.Addr{})] = r
	}
	for _, r := range p.Routes {
		out[subjectOf(r.IngressRoute, netip.Addr{})] = r.IngressRoute
	}
	return out
}

// keyPair is a certificate on the wire.
type keyPair struct {
	Chain [][]byte
	Key   []byte // PKCS #8
	OCSP  []byte
}

func pairOf(c *tls.Certificate, err error) (keyPair, error) {
	if err != nil {
		return keyPair{}, err
	}
	key, err := x509.MarshalPKCS8PrivateKey(c.PrivateKey)
	return keyPair{c.Certificate, key, c.OCSPStaple}, err
}

func (p keyPair) certificate() (*tls.Certificate, error) {
	if len(p.Chain) == 0 {
		return nil, errors.New("no certificate")
	}
	key, err := x509.ParsePKCS8PrivateKey(p.Key)
	if err != nil {
		return nil, err
	}
	leaf, _ := x509.ParseCertificate(p.Chain[0]) // crypto/tls works without it
	return &tls.Certificate{Certificate: p.Chain, PrivateKey: key, OCSPStaple: p.OCSP, Leaf: leaf}, nil
}

const (
	// mostAddrs limits the addresses for which an entry can have certificates made.
	mostAddrs = 1024
	// authorityWait is how long an update waits for a cluster without an authority.
	authorityWait = 100 * time.Millisecond
)

// issuer is the daemon's half, for one connection. It gives out the certificates of the plan's routes and of this host's
// addresses, and no others.
type issuer struct {
	source ingress.Certificates
	part   *supervise.Part // a call of the entry must not end the daemon
	// anyAddr: a balancer names the address that a client connected to.
	anyAddr bool

	mu     sync.Mutex
	plan   *ingress.Plan
	routes map[subject]*spec.IngressRoute // of plan
	addrs  map[netip.Addr]bool

	sent map[subject]*tls.Certificate // of changes
}

func newIssuer(o ingress.Options) *issuer {
	return &issuer{source: o.Certificates, part: o.Part, anyAddr: len(o.Balancers) > 0, addrs: map[netip.Addr]bool{}}
}

// changes returns the certificates of a plan and of some addresses that differ from those of the last call.
func (is *issuer) changes(ctx context.Context, p *ingress.Plan, own []netip.Addr) map[subject]keyPair {
	is.mu.Lock()
	if is.plan != p {
		is.plan, is.routes = p, subjects(p)
	}
	for _, a := range own {
		is.addrs[a] = true
	}
	routes, addrs := is.routes, slices.Collect(maps.Keys(is.addrs))
	is.mu.Unlock()
	if len(routes) == 0 || len(addrs) == 0 {
		is.sent = nil
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, authorityWait)
	defer cancel()
	// A daemon that starts has its public certificates once it has the authority. Before, it would sign a
	// substitute, and replace the right certificate in the entry.
	if _, err := is.source.Get(ctx, nil, addrs[0]); err == nil {
		ctx = context.WithoutCancel(ctx) // nothing waits any more, however many routes there are
	}
	changed, now := map[subject]keyPair{}, make(map[subject]*tls.Certificate, len(is.sent))
	for s, r := range routes {
		at := addrs
		if s.Host != "" {
			at = addrs[:1]
		}
		for _, at := range at {
			s := subjectOf(r, at)
			cert, err := is.source.Get(ctx, r, at)
			if err != nil {
				continue // the entry keeps what it has, and `status` shows the fault
			}
			was := is.sent[s]
			if now[s] = cert; was != nil && slices.EqualFunc(was.Certificate, cert.Certificate, bytes.Equal) &&
				bytes.Equal(was.OCSPStaple, cert.OCSPStaple) {
				continue
			}
			if pair, err := pairOf(cert, nil); err == nil {
				changed[s] = pair
			}
		}
	}
	is.sent = now
	return changed
}

// get answers an entry that lacks a certificate.
func (is *issuer) get(ctx context.Context, s subject) (keyPair, error) {
	is.mu.Lock()
	r, ok := is.routes[s.anywhere()]
	if ok && s.Host == "" && !is.addrs[s.At] {
		if ok = len(is.addrs) < mostAddrs && s.At.IsValid() && s.At.Zone() == "" && (is.anyAddr || isLocal(s.At)); ok {
			is.addrs[s.At] = true
		}
	}
	is.mu.Unlock()
	if !ok {
		return keyPair{}, errors.New("neither a route nor an address of this host has such a certificate")
	}
	return pairOf(is.source.Get(ctx, r, s.At))
}

// isLocal reports whether an address may be this host's.
func isLocal(a netip.Addr) bool {
	conn, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(a, 0)))
	if err == nil {
		conn.Close()
	}
	return err == nil || a.Is6() && a.IsLinkLocalUnicast() // that cannot be bound without its link
}

func (is *issuer) handlers() map[string]handler {
	all := map[string]handler{
		callCertificate: plain(is.get),
		callHTTPChallenge: plain(func(ctx context.Context, c challenge) (string, error) {
			answer, _ := is.source.HTTPChallenge(ctx, c.Host, c.Path)
			return answer, nil
		}),
		callTLSChallenge: plain(func(ctx context.Context, c challenge) (keyPair, error) {
			return pairOf(is.source.TLSChallenge(ctx, c.Host))
		}),
	}
	for method, h := range all {
		all[method] = func(ctx context.Context, call *frame) (answer frame, err error) {
			if !is.part.Do(func() { answer, err = h(ctx, call) }) {
				err = errors.New("internal error: see the daemon's log")
			}
			return answer, err
		}
	}
	return all
}

// keyring is the entry's half. It implements ingress.Certificates.
type keyring struct {
	daemon func() *wire  // nil: it is away
	asking chan struct{} // limits the work that clients can cause in the daemon

	mu    sync.RWMutex
	certs map[subject]*tls.Certificate
	acme  map[string]bool // host names that a public authority may check
}

func newKeyring(daemon func() *wire) *keyring {
	return &keyring{daemon: daemon, asking: make(chan struct{}, 8), certs: map[subject]*tls.Certificate{}}
}

func (k *keyring) add(pairs map[subject]keyPair) (err error) {
	for s, pair := range pairs {
		cert, failed := pair.certificate()
		if failed != nil {
			err = fmt.Errorf("certificate for %q: %w", s.Host, failed)
			continue
		}
		k.mu.Lock()
		k.certs[s] = cert
		k.mu.Unlock()
	}
	return err
}

// keep drops the certificates that a plan does not need.
func (k *keyring) keep(p *ingress.Plan) {
	needed, acme := subjects(p), map[string]bool{}
	for s := range needed {
		acme[s.Host] = acme[s.Host] || s.Certificate == spec.CertificateACME
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.acme = acme
	maps.DeleteFunc(k.certs, func(s subject, _ *tls.Certificate) bool {
		_, ok := needed[s.anywhere()]
		return !ok
	})
}

// ask calls the daemon. A client that leaves does not make room for another call.
func ask[A, Q any](ctx context.Context, k *keyring, method string, q Q) (a A, err error) {
	w := k.daemon()
	if w == nil {
		return a, errClosed
	}
	select {
	case k.asking <- struct{}{}:
		defer func() { <-k.asking }()
		return call[A](context.WithoutCancel(ctx), w, method, q, nil)
	case <-ctx.Done():
		return a, ctx.Err()
	}
}

// Get implements ingress.Certificates.
func (k *keyring) Get(ctx context.Context, r *spec.IngressRoute, at netip.Addr) (*tls.Certificate, error) {
	s := subjectOf(r, at)
	k.mu.RLock()
	cert := k.certs[s]
	k.mu.RUnlock()
	if cert != nil {
		return cert, nil
	}
	pair, err := ask[keyPair](ctx, k, callCertificate, s)
	if err != nil {
		return nil, err
	}
	return pair.certificate() // the next update has it too
}

func (k *keyring) ordered(host string) bool {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.acme[host]
}

// HTTPChallenge implements ingress.Certificates.
func (k *keyring) HTTPChallenge(ctx context.Context, host, path string) (answer string, ok bool) {
	if !k.ordered(host) {
		return "", false
	}
	answer, err := ask[string](ctx, k, callHTTPChallenge, challenge{host, path})
	return answer, err == nil && answer != ""
}

// TLSChallenge implements ingress.Certificates.
func (k *keyring) TLSChallenge(ctx context.Context, host string) (*tls.Certificate, error) {
	if !k.ordered(host) {
		return nil, fmt.Errorf("no order for %s", host)
	}
	pair, err := ask[keyPair](ctx, k, callTLSChallenge, challenge{Host: host})
	if err != nil {
		return nil, err
	}
	return pair.certificate()
}
