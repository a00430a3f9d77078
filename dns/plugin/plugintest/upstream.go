package plugintest

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	wire "github.com/miekg/dns"
)

// Upstream is a name server on loopback whose answers a test decides.
type Upstream struct {
	Addr netip.AddrPort
	UDP  atomic.Int64 // queries, probes not counted
	TCP  atomic.Int64
}

// NewUpstream starts a server; reply gets a prepared reply to fill in, and
// returns false to stay silent.
func NewUpstream(t testing.TB, reply func(r *wire.Msg, tcp bool) bool) *Upstream {
	t.Helper()
	ln, pc := listen(t)
	u := &Upstream{Addr: ln.Addr().(*net.TCPAddr).AddrPort()}
	h := wire.HandlerFunc(func(w wire.ResponseWriter, q *wire.Msg) {
		_, tcp := w.RemoteAddr().(*net.TCPAddr)
		if q.Question[0].Name != "." {
			if tcp {
				u.TCP.Add(1)
			} else {
				u.UDP.Add(1)
			}
		}
		r := new(wire.Msg)
		r.SetReply(q)
		r.RecursionAvailable = true
		if reply(r, tcp) {
			_ = w.WriteMsg(r) // a client that has given up is no failure
		}
	})
	Start(t, &wire.Server{PacketConn: pc, Handler: h})
	Start(t, &wire.Server{Listener: ln, Handler: h})
	return u
}

// Start runs a server until the test ends.
func Start(t testing.TB, srv *wire.Server) {
	started, done := make(chan struct{}), make(chan struct{})
	srv.NotifyStartedFunc = func() { close(started) }
	go func() { defer close(done); _ = srv.ActivateAndServe() }()
	<-started
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = srv.ShutdownContext(ctx)
		<-done
	})
}

// Says answers every question with one record.
func Says(rdata string) func(*wire.Msg, bool) bool {
	return func(r *wire.Msg, _ bool) bool {
		r.Answer = []wire.RR{RR(r.Question[0].Name + " 300 IN " + rdata)}
		return true
	}
}

// Fails answers every question with a code.
func Fails(rcode int) func(*wire.Msg, bool) bool {
	return func(r *wire.Msg, _ bool) bool { r.Rcode = rcode; return true }
}

// Silent answers nothing.
func Silent(*wire.Msg, bool) bool { return false }

// RR reads a record.
func RR(s string) wire.RR {
	r, err := wire.NewRR(s)
	if err != nil {
		panic(err)
	}
	return r
}

// listen returns sockets with the same port on 127.0.0.1.
func listen(t testing.TB) (net.Listener, net.PacketConn) {
	t.Helper()
	for range 20 {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		pc, err := net.ListenPacket("udp", ln.Addr().String())
		if err == nil {
			return ln, pc
		}
		ln.Close()
	}
	t.Fatal("no port is free for both TCP and UDP")
	return nil, nil
}

// WaitFor waits for a condition.
func WaitFor(t testing.TB, what string, cond func() bool) {
	t.Helper()
	deadline := time.Now().Add(30 * time.Second)
	for !cond() {
		if time.Now().After(deadline) {
			t.Fatalf("timeout waiting for %s", what)
		}
		time.Sleep(2 * time.Millisecond)
	}
}

// Certificate makes a certificate for names that is its own authority, and
// writes it and its key to files.
func Certificate(t testing.TB, names ...string) (cert, key string) {
	t.Helper()
	return CertificateAt(t, time.Now(), names...)
}

// PairText returns the texts of both files of Certificate in one.
func PairText(t testing.TB, names ...string) (text string) {
	t.Helper()
	cert, key := Certificate(t, names...)
	for _, path := range []string{cert, key} {
		part, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		text += string(part)
	}
	return text
}

// CertificateAt is Certificate for the hour before and after a time.
func CertificateAt(t testing.TB, at time.Time, names ...string) (cert, key string) {
	t.Helper()
	priv, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	tmpl := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "test"}, DNSNames: names,
		NotBefore: at.Add(-time.Hour), NotAfter: at.Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, &priv.PublicKey, priv)
	if err != nil {
		t.Fatal(err)
	}
	keyDER, err := x509.MarshalECPrivateKey(priv)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	cert, key = filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	for file, block := range map[string]*pem.Block{cert: {Type: "CERTIFICATE", Bytes: der},
		key: {Type: "EC PRIVATE KEY", Bytes: keyDER}} {
		if err := os.WriteFile(file, pem.EncodeToMemory(block), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return cert, key
}
