package certs

import (
	"context"
	"crypto/tls"
	"strings"

	"nodenet/internal/state"
	"nodenet/spec"
)

// The certificates of Kubernetes' Secrets are sealed values, with the key in the same PEM text. Their names end in a
// hash of that text, so no node can replace one by an older version.

// StoreSecrets writes the values that the cluster lacks. Their names are those that routes have as Certificate.
func (c *Certs) StoreSecrets(ctx context.Context, byName map[string][]byte) error {
	stored := c.vault.read()
	missing := map[string][]byte{}
	for name, text := range byName {
		if stored[name] == nil {
			missing[name] = text
		}
	}
	if len(missing) == 0 {
		return nil
	}
	return c.vault.write(ctx, missing)
}

// PruneSecrets deletes the values that no route names.
func (c *Certs) PruneSecrets(ctx context.Context) error {
	sn := c.Store.Snapshot()
	unused := map[string][]byte{}
	for _, s := range state.All[state.Sealed](sn) {
		if strings.HasPrefix(s.Name, spec.SecretPrefix) {
			unused[s.Name] = nil
		}
	}
	for _, r := range state.Claims[spec.IngressRoute](sn) {
		delete(unused, r.Certificate)
	}
	if len(unused) == 0 {
		return nil
	}
	return c.vault.write(ctx, unused)
}

// secretOf returns the certificate of a route that has a Secret; nil: its value has not arrived.
func (c *Certs) secretOf(r *spec.IngressRoute) *tls.Certificate {
	c.mu.Lock()
	cert := c.secrets[r.Certificate]
	c.mu.Unlock()
	if cert != nil {
		return cert
	}
	text := c.vault.read()[r.Certificate]
	pair, err := tls.X509KeyPair(text, text)
	if err != nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.secrets[r.Certificate] = &pair
	return &pair
}
