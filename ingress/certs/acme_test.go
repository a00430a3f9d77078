package certs

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
	"nodenet/test/harness/pebble"
)

// orders is a cluster of two nodes, of which one orders and the other answers the authority.
type orders struct {
	env            *fake.Env
	c, other       *Certs
	authority      *pebble.Authority
	options        pebble.Options
	ahead          atomic.Int64                                                  // of the nodes' clock
	wrong          atomic.Bool                                                   // host names lead to no node
	orders, checks atomic.Int32                                                  // that the authority was asked for
	front          atomic.Pointer[func(http.ResponseWriter, *http.Request) bool] // see pebble.Options.Front
}

func newOrders(t *testing.T, with pebble.Options) *orders {
	env := fake.New(t)
	o := &orders{env: env}
	env.Now = func() time.Time { return time.Now().Add(time.Duration(o.ahead.Load())) }
	secrets := func() []Secret { return []Secret{{"a", []byte("secret a")}} }
	other := New(Options{Env: env.Env, Secrets: secrets, SettlePeers: func(context.Context, time.Duration) {}})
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
	with.HTTP, with.HTTPS = port(plain.Listener.Addr()), port(secure.Addr())
	with.Addr = func(string) netip.Addr {
		if o.wrong.Load() {
			return netip.MustParseAddr("127.0.0.2")
		}
		return netip.MustParseAddr("127.0.0.1")
	}
	with.Front = func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path == "/order-plz" {
			o.orders.Add(1)
		} else if strings.HasPrefix(r.URL.Path, "/chalZ/") {
			o.checks.Add(1)
		}
		front := o.front.Load()
		return front != nil && (*front)(w, r)
	}
	if o.authority, err = pebble.Start(with); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(o.authority.Close)
	other.Directory, other.Roots = o.authority.URL+"/dir", x509.NewCertPool()
	other.Roots.AddCert(o.authority.Certificate())
	o.options, o.c, o.other = with, other, other
	o.restart()
	return o
}

// restart replaces the node that orders with one that has only the tables.
func (o *orders) restart() {
	o.c = New(o.c.Options)
	o.c.settle, o.c.poll = 0, 5*time.Millisecond
}

// pass lets time pass, and the node look for work.
func (o *orders) pass(t *testing.T, d time.Duration) {
	t.Helper()
	o.ahead.Add(int64(d))
	if err := o.c.order(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// answer lets the test answer for the authority. With nil, the authority answers again.
func (o *orders) answer(path string, h http.HandlerFunc) {
	o.front.Store(new(func(w http.ResponseWriter, r *http.Request) bool {
		if h == nil || !strings.Contains(r.URL.Path, path) {
			return false
		}
		h(w, r)
		return true
	}))
}

func (o *orders) wantIssued(t *testing.T, n int) {
	t.Helper()
	if got := o.authority.Issued(); got != n {
		_ = o.c.update(t.Context())
		t.Fatalf("%d certificates, want %d; faults: %q", got, n, o.c.Faults())
	}
}

func (o *orders) store(t *testing.T, values map[string][]byte) {
	t.Helper()
	if err := o.c.vault.write(t.Context(), values); err != nil {
		t.Fatal(err)
	}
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
	o := newOrders(t, pebble.Options{})
	env, c, other, authority := o.env, o.c, o.other, o.authority
	var routes []*spec.IngressRoute
	for i := range 4 {
		for _, path := range []string{"", "/x"} {
			routes = append(routes, o.route(t, fmt.Sprintf("host%d.example.com%s", i, path)))
		}
	}
	for range 2 {
		o.pass(t, 0)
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
	if o.pass(t, 0); authority.Issued() != 8 {
		t.Errorf("%d certificates after a new start, want 4 more", authority.Issued())
	}
}

// TestAnotherAuthority: somebody has tried a staging authority, and now names the real one. Its certificates replace
// the others, which serve until then.
func TestAnotherAuthority(t *testing.T) {
	o := newOrders(t, pebble.Options{})
	r := o.route(t, "a.example.com")
	o.pass(t, 0)
	staged, err := o.c.Get(t.Context(), r, netip.Addr{})
	if err != nil {
		t.Fatal(err)
	}
	next, err := pebble.Start(pebble.Options{HTTP: o.options.HTTP, HTTPS: o.options.HTTPS, Life: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	defer next.Close()
	o.c.Directory = next.URL + "/dir"
	if got, _ := o.c.Get(t.Context(), r, netip.Addr{}); got != staged {
		t.Error("the former certificate does not serve in the meantime")
	}
	for range 2 {
		o.pass(t, 0)
	}
	if got, err := o.c.Get(t.Context(), r, netip.Addr{}); err != nil || next.Issued() != 1 || time.Until(got.Leaf.NotAfter) > time.Hour {
		t.Errorf("%d certificates of the new authority, want one that is served: %v", next.Issued(), err)
	}
}

// TestStoredNames: release 36ac6160 reads and writes accounts and certificates under these names.
func TestStoredNames(t *testing.T) {
	c := New(Options{})
	const at = "acme-v02.api.letsencrypt.org-directory"
	for got, want := range map[string]string{
		c.accountName():                  "acme/acme/" + at + "/users/default/default",
		c.challengeName("a.example.com"): "acme/acme/" + at + "/challenge_tokens/a.example.com.json",
		c.siteName("a.example.com"):      "acme/certificates/" + at + "/a.example.com/a.example.com",
		c.siteName("*.example.com"):      "acme/certificates/" + at + "/wildcard_.example.com/wildcard_.example.com",
		New(Options{Directory: "https://CA.test:14000/a/dir/"}).issuerName(): "ca.test-14000-a-dir",
	} {
		if got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
}

// TestLock: one node orders at a time, and no lock stops the orders for good.
func TestLock(t *testing.T) {
	o := newOrders(t, pebble.Options{})
	const old = "acme/pebble/challenge_tokens/a.example.com.json"
	o.store(t, map[string][]byte{lockName: []byte(o.env.Self)})
	if o.pass(t, 0); o.c.lockHolder() != "" {
		t.Error("a node keeps its lock after a crash")
	}

	other := o.env.Other("node2")
	o.store(t, map[string][]byte{lockName: []byte(other), old: []byte("{}")})
	if locked, err := o.c.lock(t.Context()); !locked || o.c.vault.read()[old] != nil {
		t.Errorf("the lock and the challenge of a dead node stay: %v", err)
	}

	o.env.Store.SetLiveness(map[state.NodeID]state.Live{other: {State: state.Alive}})
	o.store(t, map[string][]byte{lockName: []byte(other)})
	if locked, err := o.c.lock(t.Context()); locked || err != nil {
		t.Errorf("taken at once from a node that is alive: %v", err)
	}
	o.ahead.Add(int64(lockPatience))
	if locked, err := o.c.lock(t.Context()); !locked {
		t.Errorf("never taken from a node that is alive: %v", err)
	}
}
