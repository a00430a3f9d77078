package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/fake"
	"nodenet/test/pebble"
)

// orders is a cluster of two nodes, of which one orders and the other answers the authority.
type orders struct {
	env       *fake.Env
	c, other  *Certs
	authority *pebble.Authority
	unplug    func() // the authority no longer reaches a node
}

func newOrders(t *testing.T, life time.Duration) *orders {
	env := fake.New(t)
	secrets := func() []Secret { return []Secret{{"a", []byte("secret a")}} }
	other := New(Options{Env: env.Env, Secrets: secrets})
	plain := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host, _, _ := net.SplitHostPort(r.Host)
		answer, _ := other.HTTPChallenge(r.Context(), host, r.URL.Path)
		io.WriteString(w, answer)
	}))
	t.Cleanup(plain.Close)
	secure, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{NextProtos: []string{"acme-tls/1"},
		GetCertificate: func(h *tls.ClientHelloInfo) (*tls.Certificate, error) {
			return other.TLSChallenge(h.Context(), h.ServerName)
		}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { secure.Close() })
	go func() {
		for {
			c, err := secure.Accept()
			if err != nil {
				return
			}
			c.(*tls.Conn).Handshake()
			c.Close()
		}
	}()
	port := func(a net.Addr) uint16 { return netip.MustParseAddrPort(a.String()).Port() }
	o := Options{Env: env.Env, Secrets: secrets, HTTP: port(plain.Listener.Addr()), HTTPS: port(secure.Addr())}
	authority, err := pebble.Start(pebble.Options{HTTP: o.HTTP, HTTPS: o.HTTPS, Life: life})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(authority.Close)
	o.Directory, o.Roots = authority.URL+"/dir", x509.NewCertPool()
	o.Roots.AddCert(authority.Certificate())
	c := New(o)
	c.settle = 0
	return &orders{env, c, other, authority, func() { plain.Close(); secure.Close() }}
}

// route declares one with a certificate of the authority.
func (o *orders) route(t *testing.T, at string) *spec.IngressRoute {
	r, err := spec.ParseIngress(at, "web")
	if err != nil {
		t.Fatal(err)
	}
	r.Certificate = spec.CertificateACME
	o.env.Put(state.Put(state.Cluster, state.KindIngress, r.Key(), r))
	return &r
}

// TestACME: one node orders, another one answers the authority, and each name gets one
// certificate.
func TestACME(t *testing.T) {
	o := newOrders(t, 0)
	env, c, other, authority := o.env, o.c, o.other, o.authority
	var routes []*spec.IngressRoute
	for i := range 4 {
		for _, path := range []string{"", "/x"} {
			routes = append(routes, o.route(t, fmt.Sprintf("host%d.example.com%s", i, path)))
		}
	}
	attempts := map[string]attempt{}
	for range 2 {
		c.order(t.Context(), attempts)
	}
	if n := authority.Issued(); n != 4 || len(c.Faults()) != 0 {
		t.Fatalf("%d certificates for 4 names, %v", n, c.Faults())
	}
	if err := other.update(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, r := range routes {
		cert, err := other.Get(t.Context(), r, netip.Addr{})
		if err != nil || cert.Leaf.VerifyHostname(r.Host) != nil || !strings.HasPrefix(cert.Leaf.Issuer.CommonName, "Pebble") {
			t.Errorf("%s: %v, %+v", r.Key(), err, cert.Leaf.Subject)
		}
		other.update(t.Context())
		if again, _ := other.Get(t.Context(), r, netip.Addr{}); again != cert {
			t.Errorf("%s: read again, though nothing has changed", r.Key())
		}
	}
	for _, s := range state.All[state.Sealed](env.Store.Snapshot()) {
		if bytes.Contains(s.Data, []byte("PRIVATE KEY")) || s.Name == lockName || strings.Contains(s.Name, "challenge") {
			t.Errorf("in the tables: %s", s.Name)
		}
	}

	// After a leak all keys are new.
	if _, err := c.NewAuthority(t.Context(), api.Empty{}); err != nil {
		t.Fatal(err)
	}
	if c.order(t.Context(), attempts); authority.Issued() != 8 {
		t.Errorf("%d certificates after a new start, want 4 more", authority.Issued())
	}
}

// TestFailedOrder: every node shows why an order failed. It is tried again later, or when the route is added again.
func TestFailedOrder(t *testing.T) {
	o := newOrders(t, 0)
	attempts := map[string]attempt{}
	o.route(t, "good.example.com")
	o.c.order(t.Context(), attempts)
	o.c.HTTP, o.c.HTTPS = 1, 1
	o.unplug()
	for range 2 {
		r := o.route(t, "bad.example.com")
		for range 2 {
			o.c.order(t.Context(), attempts)
		}
		if a := attempts[r.Host]; a.wait != orderRetries.First {
			t.Errorf("next attempt: %+v", a)
		}
		wantFault(t, o.c, r.Host)
		wantFault(t, o.other, r.Host+", ordered by node1")

		o.env.Put(state.Del(state.Cluster, state.KindIngress, r.Key()))
		wantFault(t, o.c, "")
		o.c.order(t.Context(), attempts)
		for name := range o.c.vault.read() {
			if strings.Contains(name, r.Host) {
				t.Errorf("in the tables: %s", name)
			}
		}
	}
}

// TestAnotherAuthority: somebody has tried a staging authority, and now names the real one. Its certificates replace
// the others, which serve until then.
func TestAnotherAuthority(t *testing.T) {
	o := newOrders(t, 0)
	r := o.route(t, "a.example.com")
	o.c.order(t.Context(), map[string]attempt{})
	staged, err := o.c.Get(t.Context(), r, netip.Addr{})
	if err != nil {
		t.Fatal(err)
	}
	next, err := pebble.Start(pebble.Options{HTTP: o.c.HTTP, HTTPS: o.c.HTTPS, Life: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	defer next.Close()
	o.c.Directory = next.URL + "/dir"
	if got, _ := o.c.Get(t.Context(), r, netip.Addr{}); got != staged {
		t.Error("the former certificate does not serve in the meantime")
	}
	for range 2 {
		o.c.order(t.Context(), map[string]attempt{})
	}
	if got, err := o.c.Get(t.Context(), r, netip.Addr{}); err != nil || next.Issued() != 1 || time.Until(got.Leaf.NotAfter) > time.Hour {
		t.Errorf("%d certificates of the new authority, want one that is served: %v", next.Issued(), err)
	}
}

// TestRenewal: a certificate is replaced when a third of its life is left. There is one for each
// handshake, also while the parts of the new one arrive.
func TestRenewal(t *testing.T) {
	o := newOrders(t, 4*time.Second)
	r := o.route(t, "a.example.com")
	o.c.order(t.Context(), map[string]attempt{})
	if err := o.other.update(t.Context()); err != nil {
		t.Fatal(err)
	}
	first, err := o.other.Get(t.Context(), r, netip.Addr{})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan bool)
	go func() {
		defer close(done)
		for attempts := map[string]attempt{}; o.authority.Issued() < 2 && t.Context().Err() == nil; time.Sleep(10 * time.Millisecond) {
			o.c.order(t.Context(), attempts)
		}
	}()
	for got := first; got.Leaf.Equal(first.Leaf); {
		if err := o.other.update(t.Context()); err != nil {
			t.Fatal(err)
		}
		if got, err = o.other.Get(t.Context(), r, netip.Addr{}); err != nil || !strings.HasPrefix(got.Leaf.Issuer.CommonName, "Pebble") {
			t.Fatalf("during the renewal: %v, %v", got, err)
		}
	}
	<-done
}

// TestLock: one node orders at a time. The lock ends with its node, and so do the
// authority's questions to it.
func TestLock(t *testing.T) {
	env := fake.New(t)
	c := New(Options{Env: env.Env, Secrets: func() []Secret { return []Secret{{"a", []byte("secret a")}} }})
	c.settle = 0
	const old = "acme/pebble/challenge_tokens/a.example.com.json"
	for name, value := range map[string]string{lockName: "a node that is gone", old: "{}"} {
		if err := c.vault.write(t.Context(), name, []byte(value), nil); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.lock(t.Context()); err != nil || string(c.vault.read()[lockName]) != string(env.Self) || c.vault.read()[old] != nil {
		t.Errorf("the lock of a node that is gone: %v, left %v", err, c.vault.read())
	}
	if c.unlock(t.Context()); c.vault.read()[lockName] != nil {
		t.Error("the lock stays")
	}
}
