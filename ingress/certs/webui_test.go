package certs

import (
	"crypto/x509"
	"net/netip"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
)

// TestWebUICertificate starts a node for each look, so that nothing but the records can keep the certificate.
func TestWebUICertificate(t *testing.T) {
	env, now := fake.New(t), time.Now()
	env.Now = func() time.Time { return now }
	start := func() *Certs {
		t.Helper()
		c := New(Options{Env: env.Env, Secrets: func() []Secret { return []Secret{{"a", []byte("a")}} }})
		wantFault(t, c, "")
		wantFault(t, c, "") // the first update creates the authority
		return c
	}
	served := func() *x509.Certificate {
		t.Helper()
		cert, err := start().Get(t.Context(), env.View().Ingress[0], netip.Addr{})
		if err != nil {
			t.Fatal(err)
		}
		return cert.Leaf
	}
	enable := func(host, hash string) {
		env.Put(state.Put(state.Cluster, state.KindWebUI, state.WebUIKey, state.WebUI{Host: host, Hash: hash}))
	}
	moveTo := func(addr string) {
		env.Put(state.Put(state.Owner, state.KindNode, "self", state.Node{Name: "node1", Advertise: netip.MustParseAddr(addr),
			Addrs: []netip.Addr{netip.MustParseAddr("203.0.113.5")}}))
	}
	moveTo("192.168.1.11")
	enable("nodenet.lan", "first")
	last := served()
	roots := x509.NewCertPool()
	roots.AddCert(start().authority.cert)
	for _, name := range []string{"nodenet.lan", "192.168.1.11"} {
		if _, err := last.Verify(x509.VerifyOptions{Roots: roots, DNSName: name}); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	if last.VerifyHostname("203.0.113.5") == nil {
		t.Error("it names a public address")
	}
	if days := last.NotAfter.Sub(last.NotBefore).Hours() / 24; days > 825 || days < 800 {
		t.Errorf("valid for %.0f days", days)
	}
	if list, err := start().List(t.Context()); err != nil || list[0].Until != spec.TimeOf(last.NotAfter) {
		t.Errorf("listed as %+v, %v", list, err)
	}

	const same, another = "the same", "another"
	began := now
	for _, step := range []struct {
		name string
		do   func()
		want string
	}{
		{"a restart", func() {}, same},
		{"a new password", func() { enable("nodenet.lan", "second") }, same},
		{"a new address", func() { moveTo("192.168.2.11") }, same},
		{"a boot without a clock", func() { now = time.Unix(0, 0) }, same},
		{"two years", func() { now = began.AddDate(2, 0, 0) }, same},
		{"its last month", func() { now = began.Add(webUILife - webUIRenewal + time.Hour) }, another},
		{"a clock that was ahead", func() { now = began }, another},
		{"a new name", func() { enable("admin.lan", "second") }, another},
		{"a new CA", func() {
			if _, err := start().NewAuthority(t.Context(), api.Empty{}); err != nil {
				t.Fatal(err)
			}
		}, another},
	} {
		step.do()
		leaf, got := served(), another
		if leaf.Equal(last) {
			got = same
		}
		if got != step.want || !served().Equal(leaf) {
			t.Errorf("after %s: %s certificate, want %s that stays", step.name, got, step.want)
		}
		last = leaf
	}

	env.Put(state.Del(state.Cluster, state.KindWebUI, state.WebUIKey))
	if start(); env.Store.Snapshot().Has(sealedID(webUIName)) {
		t.Error("the key outlasts the web UI")
	}
}
