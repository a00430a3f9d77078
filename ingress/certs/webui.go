package certs

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"nodenet/internal/placement"
	"nodenet/internal/state"
)

// A browser that does not trust the CA keeps an exception for the exact certificate that its user has accepted. So
// all nodes serve the web UI with the same one, and replace it as rarely as possible.

// webUIName is the value that has the certificate and its key, in PEM.
const webUIName = "web-ui"

const (
	// webUILife and early stay within the 825 days that iOS and macOS accept.
	webUILife    = 820 * 24 * time.Hour
	webUIRenewal = 30 * 24 * time.Hour // before the end
	// webUIWait is how long handshakes wait for a missing certificate. After that, the node signs one of its own.
	webUIWait = 3 * time.Second
	// mostWebUIAddrs keeps the certificate of a large cluster small.
	mostWebUIAddrs = 64
)

// webUICert is this node's copy of the certificate. The zero value has none.
type webUICert struct {
	mu      sync.Mutex
	text    []byte
	cert    *tls.Certificate
	missed  time.Time     // when a handshake first lacked it
	changed chan struct{} // closed with the next text; nil: no handshake has waited for it
}

// set reads the stored value. A damaged one counts as missing.
func (w *webUICert) set(text []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if bytes.Equal(text, w.text) {
		return
	}
	w.text = text
	w.cert = nil
	if pair, err := tls.X509KeyPair(text, text); err == nil {
		w.cert = &pair
	}
	if w.changed != nil {
		close(w.changed)
		w.changed = nil
	}
}

// of returns the certificate if it is for a host name, or else nil.
func (w *webUICert) of(host string) *tls.Certificate {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.ofLocked(host)
}

func (w *webUICert) ofLocked(host string) *tls.Certificate {
	if w.cert == nil || !slices.Contains(w.cert.Leaf.DNSNames, host) {
		return nil
	}
	return w.cert
}

// await is like of, but gives another node the time to issue it. A browser would otherwise accept a temporary one.
func (w *webUICert) await(ctx context.Context, host string) *tls.Certificate {
	w.mu.Lock()
	if cert := w.ofLocked(host); cert != nil {
		w.mu.Unlock()
		return cert
	}
	if w.changed == nil {
		w.changed = make(chan struct{})
		w.missed = time.Now()
	}
	changed, left := w.changed, webUIWait-time.Since(w.missed)
	w.mu.Unlock()
	select {
	case <-changed:
	case <-time.After(left):
	case <-ctx.Done():
	}
	return w.of(host)
}

// keepWebUI issues the certificate when it is due, and deletes it once the web UI is off. One node does that.
func (c *Certs) keepWebUI(ctx context.Context, sn *state.Snapshot, values map[string][]byte) error {
	on := sn.Has(state.ID{Class: state.Cluster, Kind: state.KindWebUI, Key: state.WebUIKey})
	if !on && !sn.Has(sealedID(webUIName)) || placement.Chosen(sn.View(), task, (*state.NodeView).Available) != c.Self {
		return nil
	}
	if !on {
		return c.vault.write(ctx, map[string][]byte{webUIName: nil})
	}
	host := sn.View().WebUIHost()
	if host == "" || values[rootName] == nil {
		return nil
	}
	c.mu.Lock()
	ca := c.authority
	c.mu.Unlock()
	if cert := c.webUI.of(host); cert != nil && !webUIDue(cert.Leaf, ca.cert, c.Now()) {
		return nil
	}
	text, err := ca.issueWebUI(host, webUIAddrs(sn.View()), c.Now())
	if err != nil {
		return fmt.Errorf("issue the certificate of the web UI: %w", err)
	}
	if err := c.vault.write(ctx, map[string][]byte{webUIName: text}); err != nil {
		return err
	}
	c.Log.Info("certificate of the web UI issued", "host", host)
	c.webUI.set(text)
	return nil
}

// webUIDue reports whether the certificate must be replaced. Other addresses are no reason.
func webUIDue(leaf, ca *x509.Certificate, now time.Time) bool {
	switch {
	case leaf.CheckSignatureFrom(ca) != nil:
		return true
	case now.Before(ca.NotBefore) || now.After(ca.NotAfter): // the clock is wrong, or no certificate would be valid
		return false
	}
	return now.Before(leaf.NotBefore) || now.Add(webUIRenewal).After(leaf.NotAfter)
}

// webUIAddrs returns the addresses that a new certificate names, for clients that trust the CA. It has no public ones:
// anyone who knows the host name can read it.
func webUIAddrs(v *state.View) (ips []net.IP) {
	addrs := v.FloatingAddrs(state.RoleDNS | state.RoleIngress)
	for i := range v.Nodes {
		addrs = append(addrs, v.Nodes[i].HostAddrs()...)
	}
	named := map[netip.Addr]bool{}
	for _, a := range addrs {
		if a.IsPrivate() && !named[a] && len(ips) < mostWebUIAddrs {
			named[a] = true
			ips = append(ips, a.AsSlice())
		}
	}
	return ips
}

// issueWebUI returns the value for webUIName.
func (a *authority) issueWebUI(host string, ips []net.IP, now time.Time) ([]byte, error) {
	cert, err := a.sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: "nodenet web UI"}, DNSNames: []string{host}, IPAddresses: ips,
		NotBefore: now.Add(-early), NotAfter: now.Add(webUILife),
	})
	if err != nil {
		return nil, err
	}
	return encodePair(cert.Certificate[0], cert.PrivateKey)
}
