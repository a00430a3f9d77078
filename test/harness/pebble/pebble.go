// Package pebble is a public authority for tests: letsencrypt/pebble in the test's process.
package pebble

import (
	"bytes"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/letsencrypt/pebble/v2/ca"
	"github.com/letsencrypt/pebble/v2/db"
	"github.com/letsencrypt/pebble/v2/va"
	"github.com/letsencrypt/pebble/v2/wfe"
	"github.com/miekg/dns"
)

// Options of an authority.
type Options struct {
	Listener    net.Listener                 // for its clients; nil: a free port of 127.0.0.1
	HTTP, HTTPS uint16                       // ports at which it checks host names
	Life        time.Duration                // of its certificates; 0: 90 days
	Addr        func(host string) netip.Addr // where a host name leads; nil: to 127.0.0.1
	// Offer is the only type of challenge that a host name gets; nil: it gets all.
	Offer func(host string) string
	// Ordered is called with the address of each client that orders a certificate, before
	// it has an answer. Nil: it is not.
	Ordered func(client netip.Addr)
	// Fetched is called with each certificate that a client gets. Nil: it is not.
	Fetched func(*x509.Certificate)
	// NameServer is the host:port that has the TXT records; empty: there are none.
	NameServer string
	// Clock makes the resolver cache the responses of NameServer for their TTL, negative ones too. Nil: it has no cache.
	Clock func() time.Time
	// EAB has MAC keys in base64url by their ID. With some, new accounts need an external account binding.
	EAB map[string]string
	// Front sees each request first, and reports whether it has answered it. Nil: pebble answers all.
	Front func(http.ResponseWriter, *http.Request) bool
	Log   io.Writer // gets pebble's log, too; nil: nothing does

	cache *cache
}

// Authority runs until Close. Its directory is at URL + "/dir".
type Authority struct {
	*httptest.Server // with the certificate that httptest has for example.com and 127.0.0.1
	resolver         *dns.Server
	copy             io.Writer

	mu  sync.Mutex
	log bytes.Buffer
}

// Start starts an authority.
func Start(o Options) (*Authority, error) {
	os.Setenv("PEBBLE_VA_NOSLEEP", "1")
	os.Setenv("PEBBLE_WFE_NONCEREJECT", "0")
	store := db.NewMemoryStore()
	for id, key := range o.EAB {
		if err := store.AddExternalAccountKeyByID(id, key); err != nil {
			return nil, err
		}
	}
	o.cache = &cache{now: o.Clock, entries: map[string]entry{}}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	a := &Authority{copy: o.Log}
	a.resolver = &dns.Server{Listener: ln, Handler: dns.HandlerFunc(o.resolve)}
	go a.resolver.ActivateAndServe()
	l := log.New(a, "", 0)
	issuer := ca.New(l, store, "", "ecdsa", 0, 1, map[string]ca.Profile{"default": {ValidityPeriod: uint64(o.Life.Seconds())}})
	validator := va.New(l, int(o.HTTP), int(o.HTTPS), false, ln.Addr().String(), store)
	front := wfe.New(l, store, validator, issuer, []string{"pebble.example"}, false, len(o.EAB) > 0, 0, 0)
	a.Server = httptest.NewUnstartedServer(o.watch(front.Handler()))
	if o.Listener != nil {
		a.Listener.Close()
		a.Listener = o.Listener
	}
	a.StartTLS()
	return a, nil
}

// Close ends the authority.
func (a *Authority) Close() {
	a.Server.Close()
	a.resolver.Shutdown()
}

// Write takes pebble's log.
func (a *Authority) Write(p []byte) (int, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.copy != nil {
		a.copy.Write(p)
	}
	return a.log.Write(p)
}

// Issued is the number of certificates that pebble's log names.
func (a *Authority) Issued() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return strings.Count(a.log.String(), "Issued certificate serial ")
}

func (o *Options) resolve(w dns.ResponseWriter, q *dns.Msg) {
	m := new(dns.Msg).SetReply(q)
	if q.Question[0].Qtype == dns.TypeTXT && o.NameServer != "" {
		if answer, err := o.cache.exchange(q, o.NameServer); err == nil {
			m = answer
		}
	}
	if question := q.Question[0]; question.Qtype == dns.TypeA {
		addr := netip.AddrFrom4([4]byte{127, 0, 0, 1})
		if o.Addr != nil {
			addr = o.Addr(strings.TrimSuffix(question.Name, "."))
		}
		m.Answer = append(m.Answer, &dns.A{A: addr.AsSlice(),
			Hdr: dns.RR_Header{Name: question.Name, Rrtype: dns.TypeA, Class: dns.ClassINET}})
	}
	w.WriteMsg(m)
}

// watch reports what clients do, and leaves out challenges that a host name does not get.
func (o *Options) watch(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if from, err := netip.ParseAddrPort(r.RemoteAddr); err == nil && r.URL.Path == "/order-plz" && o.Ordered != nil {
			o.Ordered(from.Addr())
		}
		if o.Front != nil && o.Front(w, r) {
			return
		}
		answer := httptest.NewRecorder()
		next.ServeHTTP(answer, r)
		text := answer.Body.Bytes()
		switch {
		case strings.HasPrefix(r.URL.Path, "/authZ/") && o.Offer != nil:
			text = o.leaveOut(text)
		case strings.HasPrefix(r.URL.Path, "/certZ/") && o.Fetched != nil:
			if block, _ := pem.Decode(text); block != nil {
				if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
					defer o.Fetched(cert)
				}
			}
		}
		maps.Copy(w.Header(), answer.Header())
		w.Header().Del("Content-Length")
		w.WriteHeader(answer.Code)
		w.Write(text)
	})
}

func (o *Options) leaveOut(text []byte) []byte {
	var authz struct{ Identifier struct{ Value string } }
	var out map[string]any
	if json.Unmarshal(text, &authz) != nil || json.Unmarshal(text, &out) != nil {
		return text
	}
	if all, ok := out["challenges"].([]any); ok {
		out["challenges"] = slices.DeleteFunc(all, func(c any) bool {
			return c.(map[string]any)["type"] != o.Offer(authz.Identifier.Value)
		})
	}
	text, _ = json.Marshal(out)
	return text
}
