package certs

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/test/harness/fake"
	"nodenet/test/harness/replace"
)

func TestFaultsNameTheCause(t *testing.T) {
	public, private, _ := ed25519.GenerateKey(rand.Reader)
	leaf := &x509.Certificate{Subject: pkix.Name{CommonName: "a.test"}, NotAfter: time.Now().Add(time.Hour)}
	cert, err := x509.CreateCertificate(rand.Reader, leaf, leaf, public, private)
	if err != nil {
		t.Fatal(err)
	}
	key, _ := x509.MarshalPKCS8PrivateKey(private)
	legacy := map[string]string{"Proc-Type": "4,ENCRYPTED", "DEK-Info": "AES-128-CBC,00"}
	for _, c := range []struct {
		key  pem.Block
		want string
	}{
		{pem.Block{Type: "PRIVATE KEY", Bytes: key}, "subjectAltName=DNS:a.test"},
		{pem.Block{Type: "ENCRYPTED PRIVATE KEY", Bytes: []byte("sealed")}, "the private key is encrypted"},
		{pem.Block{Type: "RSA PRIVATE KEY", Headers: legacy, Bytes: []byte("sealed")}, "the private key is encrypted"},
	} {
		file := filepath.Join(t.TempDir(), "pair.pem")
		text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&c.key)...)
		if err := os.WriteFile(file, text, 0o600); err != nil {
			t.Fatal(err)
		}
		err := CheckFiles(&spec.IngressRoute{Host: "a.test", Certificate: file, CertificateKey: file}, time.Now())
		if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "both files") {
			t.Errorf("%s: got %v, want %q", c.key.Type, err, c.want)
		}
	}
}

func TestFaultOfRoute(t *testing.T) {
	c := &Certs{faults: []api.Problem{notValid.Problem("b.test", "certificate for b.test: refused", ""),
		notValid.Problem("d.test", "certificate for d.test, ordered by vps: no such host", "")}}
	c.Now = time.Now
	file := filepath.Join(t.TempDir(), "a.key")
	if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: []byte("x")}), 0o600); err != nil {
		t.Fatal(err)
	}
	for want, r := range map[string]*spec.IngressRoute{
		"certificate " + file:    {Host: "a.test", Certificate: file, CertificateKey: file},
		"certificate for b.test": {Host: "b.test", Certificate: spec.CertificateACME},
		"":                       {Host: "c.test", Certificate: spec.CertificateACME},

		"certificate for d.test, ordered by vps": {Host: "d.test", Certificate: spec.CertificateACME},
	} {
		if got, _, _ := strings.Cut(c.faultOf(r), ": "); got != want {
			t.Errorf("%s: %q, want %q", r.Host, got, want)
		}
	}
}

// selfSigned returns a certificate for a name and its key, in PEM.
func selfSigned(t *testing.T, name string) string {
	t.Helper()
	public, private, _ := ed25519.GenerateKey(rand.Reader)
	leaf := &x509.Certificate{DNSNames: []string{name}, NotAfter: time.Now().Add(time.Hour)}
	cert, err := x509.CreateCertificate(rand.Reader, leaf, leaf, public, private)
	if err != nil {
		t.Fatal(err)
	}
	key, _ := x509.MarshalPKCS8PrivateKey(private)
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})) +
		string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))
}

func TestReplacedCertificate(t *testing.T) {
	replace.Each(t, func(t *testing.T, f *replace.File) {
		env := fake.New(t)
		c := New(Options{Env: env.Env, HTTPS: 443})
		r := spec.IngressRoute{Host: "a.test", Path: "/", Service: "web.default", Certificate: f.Path, CertificateKey: f.Path}
		env.Put(state.Put(state.Cluster, state.KindIngress, r.Key(), r))
		for _, name := range []string{"a.test", "*.test"} {
			f.Put(selfSigned(t, name))
			c.updateFiles(env.View())
			served := c.file(&r)
			if got := served.Leaf.DNSNames[0]; got != name {
				t.Errorf("serves the certificate for %s, want %s", got, name)
			}
			c.updateFiles(env.View())
			if c.file(&r) != served {
				t.Error("unchanged files are read again")
			}
		}
	})
}

// The key's modification time is later than that of each certificate.
func TestCertificateReplacedBeforeItsKey(t *testing.T) {
	replace.Each(t, func(t *testing.T, cert *replace.File) {
		files := [2]string{cert.Path, filepath.Join(t.TempDir(), "key")}
		var p pair
		for _, name := range []string{"a.test", "b.test"} {
			text := selfSigned(t, name)
			cert.Put(text)
			before := p.cert
			p = p.read(files)
			if p.err == nil || p.cert != before {
				t.Errorf("%s without its key: error %v, want one and the former certificate", name, p.err)
			}
			if err := os.WriteFile(files[1], []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			p = p.read(files)
			if err := p.fault(name, time.Now()); err != nil {
				t.Error(err)
			}
		}
	})
}
