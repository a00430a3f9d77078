package certs

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/mholt/acmez/v3"
	"github.com/mholt/acmez/v3/acme"
)

// client speaks ACME (RFC 8555) with the authority, for one order or one question. One goroutine uses it.
type client struct {
	acme.Client
	transport *http.Transport
	now       func() time.Time
	// retryAfter is when the authority allows the next request; zero: it has not said so.
	retryAfter time.Time
}

// requestWait is how long the authority has for an answer.
const requestWait = 30 * time.Second

// newClient returns a client, which the caller closes.
func (c *Certs) newClient() *client {
	cl := &client{now: c.Now, transport: &http.Transport{Proxy: http.ProxyFromEnvironment, ForceAttemptHTTP2: true,
		TLSClientConfig: &tls.Config{RootCAs: c.Roots}}}
	cl.Directory, cl.UserAgent, cl.PollInterval = c.directory(), "nodenet", c.poll
	cl.HTTPClient = &http.Client{Transport: cl, Timeout: requestWait}
	return cl
}

func (cl *client) close() { cl.transport.CloseIdleConnections() }

// maxRetryAfter is the longest period of Let's Encrypt's limits.
const maxRetryAfter = 7 * 24 * time.Hour

// RoundTrip notes the Retry-After of a refusal, which acmez neither returns nor waits for.
func (cl *client) RoundTrip(r *http.Request) (*http.Response, error) {
	if cl.now().Before(cl.retryAfter) {
		if r.Body != nil {
			_ = r.Body.Close()
		}
		return nil, errors.New("the CA is not available, and requests a backoff")
	}
	resp, err := cl.transport.RoundTrip(r)
	if err != nil || resp.StatusCode != http.StatusTooManyRequests && resp.StatusCode < http.StatusInternalServerError {
		return resp, err
	}
	text := resp.Header.Get("Retry-After")
	if seconds, err := strconv.ParseUint(text, 10, 32); err == nil {
		cl.retryAfter = cl.now().Add(min(time.Duration(seconds)*time.Second, maxRetryAfter))
	} else if at, err := http.ParseTime(text); err == nil {
		cl.retryAfter = cl.now().Add(min(at.Sub(cl.now()), maxRetryAfter))
	}
	return resp, nil
}

// newKey returns a private key, and the same in PEM.
func newKey() (*ecdsa.PrivateKey, []byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	der, err := x509.MarshalECPrivateKey(key)
	return key, pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}), err
}

// problemOf returns the authority's own words in an error; zero: it has none.
func problemOf(err error) (p acme.Problem) {
	errors.As(err, &p)
	return p
}

// newOrder begins an order. A renewal names the certificate that it replaces, which exempts it from the limits
// (RFC 9773 section 5). The authority refuses that if another account has ordered the certificate, or if it has been
// replaced already, and authorities differ in the type of that error. The order is then made without.
func (cl *client) newOrder(ctx context.Context, a acme.Account, host string, old *x509.Certificate) (acme.Order, error) {
	order := acme.Order{Identifiers: []acme.Identifier{{Type: "dns", Value: host}}}
	if dir, err := cl.GetDirectory(ctx); err == nil && dir.RenewalInfo != "" && old != nil {
		renewal := order
		renewal.Replaces, _ = acme.ARIUniqueIdentifier(old) // empty if it has none
		made, err := cl.NewOrder(ctx, a, renewal)
		p := problemOf(err)
		if p.Type == "" || p.Type == acme.ProblemTypeRateLimited || cl.now().Before(cl.retryAfter) {
			return made, err
		}
	}
	return cl.NewOrder(ctx, a, order)
}

// siteInfo is stored beside a certificate. It is the form of caddyserver/certmagic.
type siteInfo struct {
	Names  []string         `json:"sans"`
	Issuer acme.Certificate `json:"issuer_data"`
}

// obtain makes one order, and returns when its certificate is in the tables. It calls prove if the authority wants
// a proof for the host name.
func (c *Certs) obtain(ctx context.Context, cl *client, host string, prove func(acme.Account, acme.Authorization) error) error {
	c.Log.Info("certificate ordered", "host", host)
	account, err := c.account(ctx, cl)
	if err != nil {
		return err
	}
	var old *x509.Certificate
	if cert, current := c.publicOf(host); current {
		old = cert.Leaf
	}
	order, err := cl.newOrder(ctx, account, host, old)
	if err != nil {
		return err
	}
	for _, url := range order.Authorizations {
		authz, err := cl.GetAuthorization(ctx, account, url)
		if err == nil && authz.Status != acme.StatusValid {
			err = prove(account, authz)
		}
		if err != nil {
			return err
		}
	}
	key, keyText, err := newKey()
	if err != nil {
		return err
	}
	csr, err := acmez.NewCSR(key, []string{host})
	if err != nil {
		return err
	}
	if order, err = cl.FinalizeOrder(ctx, account, order, csr.Raw); err != nil {
		return err
	}
	chains, err := cl.GetCertificateChain(ctx, account, order.Certificate)
	if err != nil {
		return err
	}
	if len(chains) == 0 {
		return errors.New("the CA sent no certificate")
	}
	if _, err := tls.X509KeyPair(chains[0].ChainPEM, keyText); err != nil {
		return fmt.Errorf("read the CA's certificate: %w", err)
	}
	name := c.siteName(host)
	err = c.vault.write(context.WithoutCancel(ctx), map[string][]byte{name + ".crt": chains[0].ChainPEM,
		name + ".key": keyText, name + ".json": encode(siteInfo{[]string{host}, chains[0]})})
	if err == nil {
		c.Log.Info("certificate issued", "host", host)
	}
	return err
}
