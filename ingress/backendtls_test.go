package ingress

import (
	"bufio"
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/internal/health"
	"nodenet/test/harness/replace"
)

// signedBy returns a certificate for some names and a file with it. Without an authority, it is its own.
func signedBy(t *testing.T, by *tls.Certificate, names ...string) (_ *tls.Certificate, file string) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	c := &x509.Certificate{Subject: pkix.Name{CommonName: rand.Text()}, DNSNames: names, IsCA: by == nil,
		BasicConstraintsValid: true, NotAfter: time.Now().Add(time.Hour)}
	if by == nil {
		by = &tls.Certificate{Leaf: c, PrivateKey: key}
	}
	der, err := x509.CreateCertificate(rand.Reader, c, by.Leaf, key.Public(), by.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	leaf, _ := x509.ParseCertificate(der)
	file = filepath.Join(t.TempDir(), "cert.pem")
	if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600); err != nil {
		t.Fatal(err)
	}
	return &tls.Certificate{Certificate: [][]byte{der}, Leaf: leaf, PrivateKey: key}, file
}

func secureBackend(t *testing.T, cert *tls.Certificate) netip.AddrPort {
	srv := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header["Upgrade"] != nil { // echoes
			c, buffers, _ := http.NewResponseController(w).Hijack()
			defer c.Close()
			_, _ = io.WriteString(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
			_, _ = io.Copy(c, buffers.Reader)
			return
		}
		body, _ := io.ReadAll(r.Body)
		w.Header().Set("From", r.RemoteAddr)
		fmt.Fprint(w, r.Proto, " ", r.TLS.ServerName, " ", string(body))
	}))
	srv.TLS = &tls.Config{Certificates: []tls.Certificate{*cert}, NextProtos: []string{"h2", "http/1.1"}}
	srv.EnableHTTP2, srv.Config.ErrorLog = true, discard
	srv.StartTLS()
	t.Cleanup(srv.Close)
	return netip.MustParseAddrPort(srv.Listener.Addr().String())
}

func TestBackendTLS(t *testing.T) {
	ca, caFile := signedBy(t, nil)
	leaf, _ := signedBy(t, ca, "pve.test", "pve.default")
	device, deviceFile := signedBy(t, nil) // without any name
	rows := []struct{ route, want string }{
		// This one comes first: its connection must not serve the next two.
		{"pve.test/a pve; backend_insecure", "200 HTTP/1.1 pve.test data"},
		{"pve.test/b pve", "502 set backend_ca to a file with the certificate"},
		{"pve.test/c pve; backend_ca " + deviceFile, "502 unknown authority"},
		{"pve.test/d pve; compress; backend_ca " + caFile, "200 HTTP/1.1 pve.test data"},
		{"a.test/a pve; backend_ca " + caFile, "502 write the certificate's name as backend_name"},
		{"a.test/b pve; backend_name pve.test; backend_ca " + caFile, "200 HTTP/1.1 pve.test data"},
		{"a.test/c pve; request_header Host pve.test:8006; backend_ca " + caFile, "200 HTTP/1.1 pve.test data"},
		{"*.b.test/a pve; backend_ca " + caFile, "200 HTTP/1.1 pve.default data"},
		{"a.test/d device; backend_ca " + deviceFile, "200 HTTP/1.1 a.test data"},
		{"a.test/e device; backend_ca " + caFile, "502 x509"},
		{"a.test/f both; backend_ca " + deviceFile, "200 HTTP/1.1 a.test data"},
		{"a.test/g plain; backend_insecure", "502 does not look like a TLS handshake"},
		{"a.test/h pve; backend_ca /no/such.pem", "503 every node needs the file"},
	}
	var routes []string
	for _, row := range rows {
		routes = append(routes, row.route+"; backend_tls")
	}
	pve, dev := secureBackend(t, leaf), secureBackend(t, device)
	_, plain := backendServer(t, func(http.ResponseWriter, *http.Request) {})
	v := declared(t, routes, service("pve", 443, pve), service("device", 443, dev), service("both", 443, pve, dev),
		service("plain", 443, plain))
	s, srv := front(t, v)
	for i, row := range rows {
		host, path := strings.Replace(v.Ingress[i].Host, "*", "x", 1), v.Ingress[i].Path
		status, got, _ := ask(t, srv, "POST", host, path, strings.NewReader("data"))
		if status != 200 {
			trace, _ := json.Marshal(traced(t, s, host+path))
			got = string(trace)
		}
		if code, part, _ := strings.Cut(row.want, " "); fmt.Sprint(status) != code || !strings.Contains(got, part) {
			t.Errorf("%s: %d %s, want %s", row.route, status, got, row.want)
		}
	}

	_, _, before := ask(t, srv, "GET", "pve.test", "/d", nil)
	s.table.Store(newTable(v))
	if _, _, after := ask(t, srv, "GET", "pve.test", "/d", nil); after.Get("From") != before.Get("From") {
		t.Error("a new table does not use the connections of the last one")
	}

	large := strings.Repeat("0123456789", 100_000)
	if status, got, _ := ask(t, srv, "PUT", "pve.test", "/d", strings.NewReader(large)); !strings.HasSuffix(got, large) {
		t.Errorf("a large body: %d with %d bytes", status, len(got))
	}
	console, err := net.Dial("tcp", srv.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer console.Close()
	_, _ = io.WriteString(console, "GET /d HTTP/1.1\r\nHost: pve.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
	from := bufio.NewReader(console)
	if answer, err := http.ReadResponse(from, nil); err != nil || answer.StatusCode != 101 {
		t.Fatalf("WebSocket: %v, %v", answer, err)
	}
	_, _ = io.WriteString(console, "ping\n")
	if line, err := from.ReadString('\n'); line != "ping\n" {
		t.Errorf("WebSocket: %q, %v", line, err)
	}

	r, w := httptest.NewRequest("POST", "https://pve.test/d", strings.NewReader("call")), httptest.NewRecorder()
	r.ProtoMajor, r.ProtoMinor = 2, 0
	r.Header.Set("Content-Type", "application/grpc")
	if s.handle(w, r); w.Body.String() != "HTTP/2.0 pve.test call" {
		t.Errorf("gRPC: %d %s", w.Code, w.Body)
	}
}

// TestAuthorityFile: a plan follows the file, has nothing of it but certificates, and never waits for it.
func TestAuthorityFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "ca.pem")
	v := declared(t, []string{"a.test web; backend_tls; backend_ca " + file}, service("web", 443, gone(t)))
	var p Planner
	check := func(err error, certs int, fault string) {
		t.Helper()
		plan, st := p.Plan(v), health.Report{}
		plan.report(&st)
		r := plan.Routes[0]
		if err != nil || len(r.Authorities) != certs || (r.Why == "") != (certs > 0) || st.Line().OK != (fault == "") ||
			!strings.Contains(st.Line().Error, fault) || p.Plan(v) != plan {
			t.Errorf("%v, %d certificates, status %q; want %d and %q", err, len(r.Authorities), st.Line().Error, certs, fault)
		}
	}
	cert, _ := signedBy(t, nil)
	one := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Certificate[0]}))
	key := string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: []byte("secret")}))
	check(nil, 0, "every node needs the file")
	check(unix.Mkfifo(file, 0o600), 0, "not a file with certificates")
	check(os.Remove(file), 0, "every node needs the file")
	check(os.WriteFile(file, []byte(key), 0o600), 0, "has no certificate")
	check(os.WriteFile(file, []byte(key+one), 0o600), 1, "")
	check(os.WriteFile(file, []byte("half"), 0o600), 1, "not PEM") // the last ones stay in use
	check(os.WriteFile(file, []byte(one+one), 0o600), 2, "")
}

func TestReplacedAuthorityFile(t *testing.T) {
	replace.Each(t, func(t *testing.T, f *replace.File) {
		v := declared(t, []string{"a.test web; backend_tls; backend_ca " + f.Path}, service("web", 443, gone(t)))
		var p Planner
		for version := range 2 {
			cert, _ := signedBy(t, nil)
			f.Put(string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Certificate[0]})))
			plan := p.Plan(v)
			if got := plan.Routes[0].Authorities; len(got) != 1 || !bytes.Equal(got[0], cert.Certificate[0]) {
				t.Errorf("the plan lacks version %d of the CA", version)
			}
			if p.Plan(v) != plan {
				t.Error("an unchanged file causes a new plan")
			}
		}
	})
}
