package process

import (
	"bufio"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"nodenet/ingress"
	"nodenet/spec"
	"nodenet/test/harness/needs"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(30 * time.Second); !ok(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("never:", what)
		}
	}
}

// signer makes certificates whose common name is its generation and what they are for.
type signer struct {
	generation atomic.Int64
	made       sync.Map
}

func (s *signer) sign(name string) (*tls.Certificate, error) {
	name = fmt.Sprint(s.generation.Load(), " ", name)
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	c := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}}
	der, err := x509.CreateCertificate(rand.Reader, c, c, key.Public(), key)
	first, _ := s.made.LoadOrStore(name, &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key})
	return first.(*tls.Certificate), err
}

func (s *signer) Get(_ context.Context, r *spec.IngressRoute, at netip.Addr) (*tls.Certificate, error) {
	if r == nil || r.Host == "" {
		return s.sign(at.String())
	}
	return s.sign(r.Host)
}

func (*signer) HTTPChallenge(_ context.Context, host, path string) (string, bool) {
	return host + path, true
}

func (s *signer) TLSChallenge(_ context.Context, host string) (*tls.Certificate, error) {
	return s.sign("challenge " + host)
}

type program struct{ replaced, lacksEntry atomic.Bool }

func (p *program) Replaced() bool                  { return p.replaced.Load() }
func (p *program) LacksEntry(context.Context) bool { return p.lacksEntry.Load() }

// running is an entry that the rig has started.
type running struct {
	*Process
	program
	ended atomic.Bool
}

// rig plays the service manager. Daemons and entries are goroutines, which share nothing but sockets.
type rig struct {
	t        *testing.T
	socket   string
	settings ingress.Settings
	drain    time.Duration
	backend  netip.AddrPort
	signer   signer
	broken   atomic.Bool // no entry can be started
	entry    atomic.Pointer[running]
}

func newRig(t *testing.T) *rig {
	dir, err := os.MkdirTemp("", "entry") // the path of a socket must be short
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Upgrade") == "" {
			fmt.Fprint(w, "hello")
			return
		}
		conn, rw, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()
		fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		_, _ = io.Copy(conn, rw)
	}))
	t.Cleanup(backend.Close)
	r := &rig{t: t, socket: filepath.Join(dir, "sock"), drain: time.Hour,
		backend: netip.MustParseAddrPort(backend.Listener.Addr().String())}
	for r.settings.HTTP == r.settings.HTTPS {
		r.settings = ingress.Settings{HTTP: needs.Port(t), HTTPS: needs.Port(t)}
	}
	t.Cleanup(func() {
		if p := r.entry.Load(); p != nil {
			p.Quit()
			eventually(t, "the entry ends", p.ended.Load)
		}
	})
	return r
}

func (r *rig) start(context.Context) error {
	if r.broken.Load() {
		return errors.New("the unit failed")
	}
	if p := r.entry.Load(); p != nil && !p.ended.Load() {
		return nil
	}
	ln, err := net.ListenUnix("unix", &net.UnixAddr{Name: r.socket})
	if err != nil {
		return err
	}
	p := &running{}
	p.Process = NewProcess(io.Discard, &p.program)
	r.entry.Store(p)
	go func() {
		p.Run(ln)
		p.ended.Store(true)
	}()
	return nil
}

// daemon is an Entry that runs.
type daemon struct {
	*Entry
	rig     *rig
	metrics *prometheus.Registry
	stop    func()
	rev     uint64
}

// daemon starts one, with a route for each host name.
func (r *rig) daemon(change func(*Options), hosts ...string) *daemon {
	d := &daemon{rig: r, metrics: prometheus.NewRegistry()}
	o := Options{Options: ingress.Options{Settings: r.settings, Certificates: &r.signer, Registry: d.metrics},
		Drain: r.drain, Socket: r.socket, Owner: "/state", Start: r.start,
		Managed: func(context.Context) bool { return true }}
	if change != nil {
		change(&o)
	}
	d.Entry = New(o)
	ctx, cancel := context.WithCancel(context.Background())
	var done sync.WaitGroup
	done.Go(func() { _ = d.Run(ctx) })
	d.stop = func() { cancel(); done.Wait() }
	r.t.Cleanup(d.stop)
	d.route(hosts...)
	return d
}

func (d *daemon) route(hosts ...string) {
	p := &ingress.Plan{}
	for _, host := range hosts {
		r := &spec.IngressRoute{Host: host, Path: "/", Service: "web.default", AllowHTTP: true}
		if strings.HasPrefix(host, "public.") {
			r.Certificate = spec.CertificateACME
		}
		p.Routes = append(p.Routes, ingress.Route{IngressRoute: r,
			Target: ingress.Target{Backends: [][]ingress.Backend{{{Addr: d.rig.backend, Weight: 1}}}}})
	}
	d.rev++
	d.Set(d.rev, p)
	must(d.rig.t, d.loop.Wait(d.rig.t.Context(), d.rev))
}

func (r *rig) dial(port uint16) (net.Conn, error) {
	return net.Dial("tcp", fmt.Sprint("127.0.0.1:", port))
}

// send begins a request without TLS. The result returns the status and the body.
func (r *rig) send(host, path string) func() string {
	conn, err := r.dial(r.settings.HTTP)
	if err != nil {
		return err.Error
	}
	fmt.Fprintf(conn, "GET %s HTTP/1.0\r\nHost: %s\r\n\r\n", path, host)
	return func() string {
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(30 * time.Second))
		answer, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			return err.Error()
		}
		body, _ := io.ReadAll(answer.Body)
		return fmt.Sprint(answer.StatusCode, " ", string(body))
	}
}

func (r *rig) serves(host string) {
	r.t.Helper()
	if got := r.send(host, "/")(); got != "200 hello" {
		r.t.Fatalf("%s: %s", host, got)
	}
}

// certificate returns the common name that a client gets at an address.
func (r *rig) certificate(addr, host string, protocols ...string) string {
	conn, err := tls.Dial("tcp", fmt.Sprint(addr, ":", r.settings.HTTPS),
		&tls.Config{ServerName: host, InsecureSkipVerify: true, NextProtos: protocols})
	if err != nil {
		return err.Error()
	}
	defer conn.Close()
	return conn.ConnectionState().PeerCertificates[0].Subject.CommonName
}

type webSocket struct {
	net.Conn
	from *bufio.Reader
}

func (r *rig) webSocket(host string) webSocket {
	conn, err := r.dial(r.settings.HTTP)
	must(r.t, err)
	r.t.Cleanup(func() { conn.Close() })
	fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: %s\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n", host)
	w := webSocket{conn, bufio.NewReader(conn)}
	_, err = http.ReadResponse(w.from, nil)
	must(r.t, err)
	return w
}

func (w webSocket) echoes() bool {
	fmt.Fprintln(w, "ping")
	line, _ := w.from.ReadString('\n')
	return line == "ping\n"
}
