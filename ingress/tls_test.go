package ingress

import (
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
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

// fixed is one certificate for all.
type fixed struct{ cert *tls.Certificate }

func (f fixed) Get(context.Context, *spec.IngressRoute, netip.Addr) (*tls.Certificate, error) {
	return f.cert, nil
}
func (f fixed) HTTPChallenge(context.Context, string, string) (string, bool)   { return "", false }
func (f fixed) TLSChallenge(context.Context, string) (*tls.Certificate, error) { return f.cert, nil }

// secureFront is an ingress with TLS, and a client that trusts its certificate, which
// is for example.com.
func secureFront(t *testing.T, v *state.View) (string, *http.Client) {
	other := httptest.NewTLSServer(nil)
	other.Close()
	cert, roots := other.TLS.Certificates[0], x509.NewCertPool()
	roots.AddCert(other.Certificate())
	s := New(Options{Certificates: fixed{&cert}})
	s.table.Store(newTable(v))
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv := s.serve(ln, true)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: "example.com"}, ForceAttemptHTTP2: true}
	t.Cleanup(func() {
		transport.CloseIdleConnections()
		srv.Close()
		s.table.Load().stopProbes()
	})
	return ln.Addr().String(), &http.Client{Transport: transport}
}

// TestHTTPS: HTTP/2 for those who can, and no TLS that is out of date.
func TestHTTPS(t *testing.T) {
	_, at := backendServer(t, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.Proto, " ", r.Header.Get("X-Forwarded-Proto"))
	})
	addr, client := secureFront(t, view(t, [][2]string{{"/", "web"}}, service("web", 80, at)))
	answer, err := client.Get("https://" + addr)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	if b, _ := io.ReadAll(answer.Body); answer.Proto != "HTTP/2.0" || string(b) != "HTTP/1.1 https" {
		t.Errorf("%s, backend saw %s", answer.Proto, b)
	}
	if answer, err := client.Get("http://" + addr); err != nil || answer.StatusCode != http.StatusBadRequest {
		t.Errorf("without TLS: %v, %v", answer, err)
	} else {
		answer.Body.Close()
	}
	if old, err := tls.Dial("tcp", addr, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"http/1.0"}}); err != nil {
		t.Errorf("as curl -0: %v", err)
	} else {
		old.Close()
	}
	for what, c := range map[string]*tls.Config{
		"TLS 1.1":            {MinVersion: tls.VersionTLS10, MaxVersion: tls.VersionTLS11},
		"no authentication":  {MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{tls.TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA}},
		"no forward secrecy": {MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{tls.TLS_RSA_WITH_AES_128_GCM_SHA256}},
	} {
		c.InsecureSkipVerify = true
		if conn, err := tls.Dial("tcp", addr, c); err == nil {
			conn.Close()
			t.Errorf("%s is accepted", what)
		}
	}
}

// TestGRPC: a stream in both directions, and the trailer that has a call's status.
func TestGRPC(t *testing.T) {
	srv := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Trailer", "Grpc-Status")
		http.NewResponseController(w).Flush()
		b := make([]byte, 1)
		for {
			if _, err := r.Body.Read(b); err != nil {
				break
			}
			w.Write(b)
			http.NewResponseController(w).Flush()
		}
		w.Header().Set("Grpc-Status", fmt.Sprint(r.ProtoMajor))
	}))
	srv.Config.Protocols = new(http.Protocols)
	srv.Config.Protocols.SetUnencryptedHTTP2(true)
	srv.Start()
	t.Cleanup(srv.Close)
	addr, client := secureFront(t, view(t, [][2]string{{"/", "rpc"}}, service("rpc", 80, netip.MustParseAddrPort(srv.Listener.Addr().String()))))
	up, send := io.Pipe()
	answer, err := client.Post("https://"+addr+"/x.Y/Z", "application/grpc", up)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	b := make([]byte, 1)
	for _, c := range "abc" {
		fmt.Fprint(send, string(c))
		if _, err := io.ReadFull(answer.Body, b); err != nil || string(b) != string(c) {
			t.Fatalf("got %q, %v, want %q", b, err, c)
		}
	}
	send.Close()
	io.Copy(io.Discard, answer.Body)
	if got := answer.Trailer.Get("Grpc-Status"); got != "2" {
		t.Errorf("trailer %q, want that of a backend that was asked in HTTP/2", got)
	}
}

// TestGRPCWeb: what browsers send is for a backend that speaks HTTP/1.1.
func TestGRPCWeb(t *testing.T) {
	_, at := backendServer(t, func(http.ResponseWriter, *http.Request) {})
	addr, client := secureFront(t, view(t, [][2]string{{"/", "web"}}, service("web", 80, at)))
	answer, err := client.Post("https://"+addr, "application/grpc-web+proto", strings.NewReader("x"))
	if err != nil || answer.StatusCode != http.StatusOK || answer.ProtoMajor != 2 {
		t.Fatalf("%v, %v", answer, err)
	}
	answer.Body.Close()
}

// TestRedirect: clients of a host name, and those who need a password, are sent to HTTPS, unless the route says
// otherwise.
func TestRedirect(t *testing.T) {
	_, at := backendServer(t, func(http.ResponseWriter, *http.Request) {})
	v := view(t, [][2]string{{"a.example.com", "web"}, {"b.example.com", "web"}, {"/", "web"}, {"/users", "web"}},
		service("web", 80, at))
	v.Ingress[1].AllowHTTP, v.Ingress[3].Users = true, []string{"anna:hash"}
	s, srv := front(t, v)
	for _, tc := range []struct {
		http, https      uint16
		host, path, want string
	}{
		{80, 443, "a.example.com", "/x?y=z", "https://a.example.com/x?y=z"},
		{80, 8443, "a.example.com", "/", "https://a.example.com:8443/"},
		{8080, 8443, "a.example.com:8080", "/", "https://a.example.com:8443/"},
		{8080, 8443, "a.example.com", "/", "https://a.example.com/"}, // behind a router
		{80, 443, "b.example.com", "/", ""},
		{80, 443, "192.0.2.1", "/", ""},
		{80, 443, "[2001:db8::1]", "/users", "https://[2001:db8::1]/users"},
	} {
		s.opt.HTTP, s.opt.HTTPS = tc.http, tc.https
		status, _, header := ask(t, srv, "POST", tc.host, tc.path, strings.NewReader("x"))
		if got := header.Get("Location"); got != tc.want || (status == http.StatusPermanentRedirect) != (tc.want != "") {
			t.Errorf("%+v: status %d, sent to %q", tc, status, got)
		}
	}
}
