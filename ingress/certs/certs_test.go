package certs

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// TestAuthority: one authority for all nodes, which stays when the cluster's secret changes.
func TestAuthority(t *testing.T) {
	env := fake.New(t)
	a, b, x := Secret{"a", []byte("secret a")}, Secret{"b", []byte("secret b")}, Secret{"x", []byte("secret x")}
	valid := []Secret{a}
	node := func(secrets func() []Secret) *Certs { return New(Options{Env: env.Env, Secrets: secrets}) }
	update := func(c *Certs) *api.Authority {
		t.Helper()
		if err := c.update(t.Context()); err != nil {
			t.Fatal(err)
		}
		ca, err := c.Authority(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return ca
	}
	c := node(func() []Secret { return valid })
	if err := c.update(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Authority(t.Context()); fake.Code(err) != api.CodeNotFound {
		t.Errorf("without a route: %v", err)
	}
	r := spec.IngressRoute{Host: "*.example.com", Path: "/", Service: "web.default"}
	env.Put(state.Put(state.Cluster, state.KindIngress, r.Key(), r))
	ca := update(c)
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM([]byte(ca.Certificate)) {
		t.Fatalf("not in PEM: %s", ca.Certificate)
	}
	for name, route := range map[string]*spec.IngressRoute{"a.example.com": &r, "192.0.2.1": nil, "2001:db8::1": {Path: "/"}} {
		at, _ := netip.ParseAddr(name)
		cert, err := c.Get(t.Context(), route, at)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := cert.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: name}); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if again, _ := c.Get(t.Context(), route, at); again != cert {
			t.Errorf("%s: a new certificate for each client", name)
		}
	}

	// A rotation: the new secret comes, then the old one goes.
	valid = []Secret{b, a}
	update(c)
	if *update(node(func() []Secret { return []Secret{b} })) != *ca {
		t.Error("a node with the new secret has another authority")
	}
	// One that was so fast that the old secret went before anything was encrypted again.
	valid = []Secret{x}
	update(c)
	if *update(node(func() []Secret { return valid })) != *ca {
		t.Error("a node with the next secret has another authority")
	}
	// A snapshot in a cluster with another secret.
	other := node(func() []Secret { return []Secret{a} })
	if err := other.update(t.Context()); err != nil || len(other.Faults()) != 1 {
		t.Errorf("without the secret: %v, %v", err, other.Faults())
	}
	if fresh, err := other.NewAuthority(t.Context(), api.Empty{}); err != nil || *fresh == *ca {
		t.Errorf("a new authority: %+v, %v", fresh, err)
	}
	if update(other); len(other.Faults()) != 0 {
		t.Errorf("still: %v", other.Faults())
	}
}

// TestReseal: a node that restarts right after a rotation of the secret can read all keys.
func TestReseal(t *testing.T) {
	env := fake.New(t)
	a, b := Secret{"a", []byte("secret a")}, Secret{"b", []byte("secret b")}
	env.Put(state.Put(state.Cluster, state.KindIngress, "/", spec.IngressRoute{Path: "/", Service: "web.default"}))
	wantFault(t, New(Options{Env: env.Env, Secrets: func() []Secret { return []Secret{a} }}), "")
	during := New(Options{Env: env.Env, Secrets: func() []Secret { return []Secret{b, a} }})
	during.Self = "not the chosen one"
	after := New(Options{Env: env.Env, Secrets: func() []Secret { return []Secret{b} }})
	for _, step := range []struct {
		last  bool
		fault string
	}{{last: false, fault: "ingress ca --new"}, {last: true}} {
		if err := during.Reseal(t.Context(), step.last); err != nil {
			t.Fatal(err)
		}
		wantFault(t, after, step.fault)
	}

	after.Now = func() time.Time { return time.Now().Add(rootLife - authorityWarning) }
	wantFault(t, after, "the cluster's CA is valid until")
}

// TestFormerRoutes: a route from labels is remembered for a week, over restarts, unless something replaces it.
func TestFormerRoutes(t *testing.T) {
	env, now := fake.New(t), time.Now()
	env.Now = func() time.Time { return now }
	want := func(text string) {
		t.Helper()
		c := New(Options{Env: env.Env, Secrets: func() []Secret { return []Secret{{"a", []byte("a")}} }})
		for range 2 { // the first makes the authority
			if err := c.update(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		routes, listen := c.FormerRoutes()
		got := fmt.Sprint("listen ", listen)
		for _, r := range routes {
			got += ", " + r.Key() + " " + r.Certificate
		}
		if got != text {
			t.Errorf("%s, want %s", got, text)
		}
	}
	r := spec.IngressRoute{Host: "a.test", Path: "/", Service: "web.default", Certificate: "acme", Source: spec.FromLabel}
	up, down := state.Put(state.Owner, state.KindIngress, r.Key(), r), state.Del(state.Owner, state.KindIngress, r.Key())
	for _, op := range []state.Op{up, down} {
		env.Put(op)
		want("listen true, a.test acme")
	}
	now = now.Add(formerListen)
	want("listen false, a.test acme")
	now = now.Add(formerLife)
	want("listen false")

	env.Put(up)
	want("listen true, a.test acme")
	r.Source = spec.FromCommand
	env.Put(down, state.Put(state.Cluster, state.KindIngress, r.Key(), r))
	want("listen false")
}

// TestFiles: a certificate from files. A fault shows before any client connects, and goes away once it is fixed.
func TestFiles(t *testing.T) {
	env := fake.New(t)
	c := New(Options{Env: env.Env, HTTPS: 443, Secrets: func() []Secret { return []Secret{{"a", []byte("a")}} }})
	file := filepath.Join(t.TempDir(), "pair.pem")
	r := spec.IngressRoute{Host: "a.example.com", Path: "/", Service: "web.default", Certificate: file, CertificateKey: file}
	env.Put(state.Put(state.Cluster, state.KindIngress, r.Key(), r))
	written := time.Now()
	write := func(text []byte) {
		t.Helper()
		written = written.Add(time.Second)
		if err := errors.Join(os.WriteFile(file, text, 0o600), os.Chtimes(file, written, written)); err != nil {
			t.Fatal(err)
		}
	}
	issue := func(name string, at time.Time) *x509.Certificate {
		t.Helper()
		cert, err := c.authority.issue(name, at)
		if err != nil {
			t.Fatal(err)
		}
		key, _ := x509.MarshalPKCS8PrivateKey(cert.PrivateKey)
		write(append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Leaf.Raw}),
			pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...))
		return cert.Leaf
	}
	serves := func(want *x509.Certificate) {
		t.Helper()
		if cert, err := c.Get(t.Context(), &r, netip.Addr{}); err != nil || want != nil && !cert.Leaf.Equal(want) {
			t.Errorf("another certificate than that of the files: %v", err)
		}
	}

	wantFault(t, c, "no such file")
	serves(nil) // one of the cluster's authority
	issue("b.example.com", time.Now())
	wantFault(t, c, "is for [b.example.com], not for a.example.com")
	issue(r.Host, time.Now().Add(-2*leafLife))
	wantFault(t, c, "expired on")
	issue(r.Host, time.Now().Add(-leafLife+10*24*time.Hour))
	wantFault(t, c, "expires on")
	good := issue("*.example.com", time.Now())
	wantFault(t, c, "")
	serves(good)
	write([]byte("half a file"))
	wantFault(t, c, "PEM")
	serves(good)

	wantFault(t, New(Options{Env: env.Env, Secrets: c.Secrets}), "") // a node that takes no requests needs no files
	env.Put(state.Del(state.Cluster, state.KindIngress, r.Key()))
	wantFault(t, c, "")

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := New(c.Options).Get(ended, nil, netip.Addr{}); err == nil {
		t.Error("a certificate without an authority")
	}
}

// wantFault checks that a node has one fault with a text, or none if the text is empty.
func wantFault(t *testing.T, c *Certs, text string) {
	t.Helper()
	if err := c.update(t.Context()); err != nil {
		t.Fatal(err)
	}
	if f := c.Faults(); len(f) != min(len(text), 1) || text != "" && !strings.Contains(f[0], text) {
		t.Errorf("faults %q, want %q", f, text)
	}
}
