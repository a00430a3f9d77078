package certs

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mholt/acmez/v3"
	"github.com/mholt/acmez/v3/acme"
)

// challengeWait is how long a question of an authority waits for its answer to
// arrive from the node that made the order.
const challengeWait = 3 * time.Second

// challenge returns what an authority wants to know from a host name; nil: no
// order is under way. Only with path, it is the one that the authority asks for there.
func (c *Certs) challenge(ctx context.Context, host, path string) *acme.Challenge {
	ctx, cancel := context.WithTimeout(ctx, challengeWait)
	defer cancel()
	for {
		values := c.vault.read()
		for name, text := range values {
			var ch acme.Challenge
			if strings.HasSuffix(name, challengeTokens+namePart(host)+".json") &&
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
