package traefik

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os/exec"
	"sync"
	"testing"
	"time"

	"nodenet/test/harness/scenario"
)

// enterNetwork prepares the network namespace of the end-to-end tests, outside of which the test does not run.
func enterNetwork(t *testing.T) {
	scenario.New(t)
	route := func(verb string) {
		if out, err := exec.Command("ip", "route", verb, "local", "10.244.0.0/24", "dev", "lo").CombinedOutput(); err != nil {
			t.Fatalf("%s the route of the endpoints: %v: %s", verb, err, out)
		}
	}
	route("add")
	t.Cleanup(func() { route("del") })
}

// Container i listens on one address for Traefik, and on another as an endpoint of nodenet.
func containerAddr(i int) netip.Addr { return netip.AddrFrom4([4]byte{127, 0, 1, byte(2 + i)}) }
func endpointAddr(i int) netip.Addr  { return netip.AddrFrom4([4]byte{10, 244, 0, byte(2 + i)}) }

// Proxies that run at the same time have different slots.
func nodenetAddr(slot int) netip.Addr { return netip.AddrFrom4([4]byte{127, byte(slot), 0, 2}) }
func traefikAddr(slot int) netip.Addr { return netip.AddrFrom4([4]byte{127, byte(slot), 0, 3}) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func eventually(t *testing.T, try func() error) {
	t.Helper()
	began := time.Now()
	for err := try(); err != nil; err = try() {
		if time.Since(began) > 2*time.Minute {
			t.Fatal(err)
		}
		time.Sleep(min(2*time.Millisecond+time.Since(began)/3, 100*time.Millisecond))
	}
}

func serve(t *testing.T, network, addr string, h http.HandlerFunc, useTLS bool) {
	ln, err := net.Listen(network, addr)
	must(t, err)
	srv := &httptest.Server{Listener: ln, Config: &http.Server{Handler: h, Protocols: new(http.Protocols)}}
	srv.Config.Protocols.SetHTTP1(true)
	srv.Config.Protocols.SetUnencryptedHTTP2(true)
	if useTLS {
		srv.StartTLS()
	} else {
		srv.Start()
	}
	t.Cleanup(srv.Close)
}

// background runs functions until the test ends.
func background(t *testing.T, runs ...func(context.Context) error) {
	var wg sync.WaitGroup
	for _, run := range runs {
		wg.Go(func() { _ = run(t.Context()) })
	}
	t.Cleanup(wg.Wait)
}

// certificate is that of both proxies. Traefik would otherwise generate an RSA key for each configuration.
var certificate = sync.OnceValues(func() (*tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{NotAfter: time.Now().Add(24 * time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, err
})
