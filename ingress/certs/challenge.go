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

// publishWait bounds the wait for nodes that lag. The host name may not lead to them, so the check follows anyway.
const publishWait = 20 * time.Second

// publishChallenge returns when any node can respond to the authority. One that lags may lack the route, have its
// ports still closed, or respond with the previous order's token.
func (c *Certs) publishChallenge(ctx context.Context, host string, ch acme.Challenge) error {
	if err := c.vault.write(ctx, map[string][]byte{c.challengeName(host): encode(ch)}); err != nil {
		return err
	}
	rev, end := c.Store.Snapshot().Rev(), time.Now().Add(publishWait)
	c.SettlePeers(ctx, publishWait)
	c.Settled(ctx, rev, time.Until(end))
	return ctx.Err()
}

// challengeWait is how long a question of an authority waits for its answer to
// arrive from the node that made the order.
const challengeWait = 3 * time.Second

// challenge returns what an authority wants to know from a host name; nil: no
// order is under way. Without a path, the authority asks in a TLS handshake.
func (c *Certs) challenge(ctx context.Context, host, path string) *acme.Challenge {
	ctx, cancel := context.WithTimeout(ctx, challengeWait)
	defer cancel()
	for {
		values := c.vault.read()
		for name, text := range values {
			var ch acme.Challenge
			if strings.HasSuffix(name, challengeTokens+namePart(host)+".json") && json.Unmarshal(text, &ch) == nil &&
				(path == "" && ch.Type == acme.ChallengeTypeTLSALPN01 || path == ch.HTTP01ResourcePath()) {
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
	return slices.Contains(c.publicHosts(c.Store.Snapshot().View()), host)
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
