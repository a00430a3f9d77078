package certs

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/caddyserver/certmagic"
	"github.com/mholt/acmez/v3"
	"github.com/mholt/acmez/v3/acme"
	"go.uber.org/zap"

	"nodenet/internal/base/backoff"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Certificates of a public authority come by ACME (RFC 8555). One node orders them,
// one after the other, and every node answers the authority's questions.
//
//	chosen node ─► certmagic ─► order ─► authority ─► any node: /.well-known/acme-challenge
//	                   │                                 ▲       or acme-tls/1
//	                   └─► storage: Sealed records ──────┘
//
// A certificate is renewed when a third of its life is left.
const renewAt = 3

// orderRetries are the pauses after failed orders. They are long because the authorities count failures.
var orderRetries = backoff.Policy{First: time.Minute, Most: 6 * time.Hour}

// attempt is when the next order for a host name may be made.
type attempt struct {
	next time.Time
	wait time.Duration
}

// RunOrders gets the certificates of public authorities.
func (c *Certs) RunOrders(ctx context.Context) error {
	attempts := map[string]attempt{}
	return c.Keep(ctx, controller.Task{Name: "certificates of a public authority", Every: 10 * time.Second,
		Do:   func(ctx context.Context) error { return c.order(ctx, attempts) },
		Only: func(r *state.Record) bool { return r.ID.Kind == state.KindIngress }})
}

// order gets what is missing or about to end, if this node is the one that does.
func (c *Certs) order(ctx context.Context, attempts map[string]attempt) error {
	c.update(ctx) // Run logs its error
	locked := false
	hosts := publicHosts(c.Store.Snapshot().View())
	maps.DeleteFunc(attempts, func(host string, _ attempt) bool { return !slices.Contains(hosts, host) })
	for _, host := range hosts {
		if c.Store.Snapshot().View().Chosen("certificates", nil) != c.Self || ctx.Err() != nil {
			return nil
		}
		a := attempts[host]
		if !c.due(host) || time.Now().Before(a.next) {
			continue
		}
		if !locked {
			if err := c.lock(ctx); err != nil {
				return fmt.Errorf("order certificates: %w", err)
			}
			defer c.unlock(ctx)
			if locked = true; c.fresh(host) { // another node has ordered it in the meantime
				continue
			}
		}
		err := c.obtain(ctx, host)
		if err == nil || ctx.Err() != nil {
			delete(attempts, host)
			continue
		}
		wait := orderRetries.Next(a.wait)
		attempts[host] = attempt{time.Now().Add(wait), wait}
		fault := fmt.Sprintf("certificate for %s, ordered by %s: %.2000s: next try after %s", host, c.Config.Node.Name,
			err.Error(), spec.Duration(wait))
		if err := c.vault.write(ctx, failedPrefix+host, []byte(fault), nil); err != nil {
			return fmt.Errorf("%s: %w", fault, err)
		}
	}
	return c.dropFailures(ctx, attempts)
}

// failedPrefix and a host name make the name of the value that has the error of its last order. All nodes show it.
const failedPrefix = "failed/"

// failedOrders returns why certificates are missing, or not renewed.
func (c *Certs) failedOrders(v *state.View, values map[string][]byte) (faults []string) {
	for _, host := range publicHosts(v) {
		if text := values[failedPrefix+host]; text != nil && c.due(host) {
			faults = append(faults, string(text))
		}
	}
	return faults
}

// dropFailures removes the errors of orders that are not tried again, if this node is the one that orders.
func (c *Certs) dropFailures(ctx context.Context, attempts map[string]attempt) error {
	if c.Store.Snapshot().View().Chosen("certificates", nil) != c.Self {
		return nil
	}
	return c.vault.remove(ctx, func(name string) bool {
		host, failed := strings.CutPrefix(name, failedPrefix)
		return failed && attempts[host].wait == 0
	})
}

// publicHosts are the host names whose certificate comes from a public authority.
func publicHosts(v *state.View) (hosts []string) {
	for _, r := range v.Ingress {
		if r.Certificate == spec.CertificateACME {
			hosts = append(hosts, r.Host)
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// fresh reports whether the tables have a certificate that needs no renewal yet.
func (c *Certs) fresh(host string) bool {
	c.update(context.Background())
	return !c.due(host)
}

// due reports whether a certificate has to be ordered.
func (c *Certs) due(host string) bool {
	cert, current := c.publicOf(host)
	return !current || time.Until(cert.Leaf.NotAfter) <= cert.Leaf.NotAfter.Sub(cert.Leaf.NotBefore)/renewAt
}

// obtain makes one order, and returns when the certificate is in the tables. The
// caller has the cluster's lock.
func (c *Certs) obtain(ctx context.Context, host string) error {
	var config *certmagic.Config
	cache := certmagic.NewCache(certmagic.CacheOptions{Logger: zap.NewNop(),
		GetConfigForCert: func(certmagic.Certificate) (*certmagic.Config, error) { return config, nil }})
	defer cache.Stop()
	config = certmagic.New(cache, certmagic.Config{Storage: &storage{c}, Logger: zap.NewNop(), DisableStorageCheck: true})
	config.Issuers = []certmagic.Issuer{certmagic.NewACMEIssuer(config, certmagic.ACMEIssuer{
		CA: c.Directory, TrustedRoots: c.Roots, Agreed: true, Logger: zap.NewNop(),
		Email:       " ",         // none; certmagic would ask on the terminal
		ListenHost:  "127.0.0.1", // certmagic listens, too, where the ports are free
		AltHTTPPort: int(c.HTTP), AltTLSALPNPort: int(c.HTTPS),
	})}
	c.Log.Info("certificate ordered", "host", host)
	err := config.ObtainCertSync(ctx, host)
	if err == nil && !c.fresh(host) { // there was one already
		err = config.RenewCertSync(ctx, host, false)
	}
	if err == nil {
		c.Log.Info("certificate issued", "host", host)
	}
	return err
}

// public is a certificate of a public authority, with the texts that it was read from.
type public struct {
	*tls.Certificate
	cert, key []byte
}

// readPublic puts the certificates of public authorities together, by the name of their value. Their parts come one
// after the other: until they fit, the former one stays. Each node does this at every change,
// so those that are still the same are not read again.
func readPublic(values map[string][]byte, was map[string]public) map[string]public {
	out := map[string]public{}
	for name, cert := range values {
		base, ok := strings.CutSuffix(name, ".crt")
		if !ok {
			continue
		}
		p, key := was[name], values[base+".key"]
		if !bytes.Equal(p.cert, cert) || !bytes.Equal(p.key, key) {
			if pair, err := tls.X509KeyPair(cert, key); err == nil {
				p = public{&pair, cert, key}
			}
		}
		if p.Certificate != nil {
			out[name] = p
		}
	}
	return out
}

// publicOf returns the certificate for a host name, or nil. It is current if it comes from the authority of
// Directory. That of a former authority serves until then.
func (c *Certs) publicOf(host string) (cert *tls.Certificate, current bool) {
	issuer := certmagic.ACMEIssuer{CA: cmp.Or(c.Directory, certmagic.DefaultACME.CA)}
	own := acmePrefix + certmagic.StorageKeys.SiteCert(issuer.IssuerKey(), host)
	c.mu.Lock()
	defer c.mu.Unlock()
	if p, ok := c.public[own]; ok {
		return p.Certificate, true
	}
	for name, p := range c.public {
		if path.Base(name) == path.Base(own) && (cert == nil || p.Leaf.NotAfter.After(cert.Leaf.NotAfter)) {
			cert = p.Certificate
		}
	}
	return cert, false
}

// challengeWait is how long a question of an authority waits for its answer to
// arrive from the node that made the order.
const challengeWait = 3 * time.Second

// challengeTokens is where certmagic stores the authority's questions, by host name.
const challengeTokens = "/challenge_tokens/"

// challenge returns what an authority wants to know from a host name; nil: no
// order is under way. Only with path, it is the one that the authority asks for there.
func (c *Certs) challenge(ctx context.Context, host, path string) *acme.Challenge {
	ctx, cancel := context.WithTimeout(ctx, challengeWait)
	defer cancel()
	for {
		values := c.vault.read()
		for name, text := range values {
			var ch acme.Challenge
			if strings.HasSuffix(name, challengeTokens+certmagic.StorageKeys.Safe(host)+".json") &&
				json.Unmarshal(text, &ch) == nil && (path == "" || path == ch.HTTP01ResourcePath()) {
				return &ch
			}
		}
		if values[lockName] == nil { // no order is under way anywhere
			return nil
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return nil
		}
	}
}

// ordered reports whether a host name's certificate comes from a public authority. Nobody
// else needs to wait.
func (c *Certs) ordered(host string) bool {
	return slices.Contains(publicHosts(c.Store.Snapshot().View()), host)
}

// HTTPChallenge answers an authority that asks for a path over HTTP.
func (c *Certs) HTTPChallenge(ctx context.Context, host, path string) (answer string, ok bool) {
	if !c.ordered(host) {
		return "", false
	}
	if ch := c.challenge(ctx, host, path); ch != nil {
		return ch.KeyAuthorization, true
	}
	return "", false
}

// TLSChallenge answers an authority that asks in a TLS handshake (RFC 8737).
func (c *Certs) TLSChallenge(ctx context.Context, host string) (*tls.Certificate, error) {
	if c.ordered(host) {
		if ch := c.challenge(ctx, host, ""); ch != nil {
			return acmez.TLSALPN01ChallengeCert(*ch)
		}
	}
	return nil, fmt.Errorf("no order for %s", host)
}
